//! The part of the parser that reads conditions: `a = :x AND (NOT b > :y OR c IN (:z))`.

use super::{
    Comparison, Condition, Operand,
    parser::{MAX_DEPTH, Parser},
    token::{Token, unexpected},
};
use crate::{
    error::{ApiError, Result},
    value::Value,
};

/// The maximum number of operands after `IN`, as in DynamoDB.
const MAX_IN_OPERANDS: usize = 100;

impl Parser<'_> {
    /// Conditions with `OR` between them, which binds least.
    pub(super) fn disjunction(&mut self, depth: usize) -> Result<Condition> {
        if depth > MAX_DEPTH {
            return Err(ApiError::invalid("The expression is nested too deeply"));
        }
        let mut terms = vec![self.conjunction(depth)?];
        while self.eat_word("OR") {
            terms.push(self.conjunction(depth)?);
        }
        Ok(if terms.len() == 1 { terms.remove(0) } else { Condition::Or(terms) })
    }

    fn conjunction(&mut self, depth: usize) -> Result<Condition> {
        let mut terms = vec![self.single(depth)?];
        while self.eat_word("AND") {
            terms.push(self.single(depth)?);
        }
        Ok(if terms.len() == 1 { terms.remove(0) } else { Condition::And(terms) })
    }

    fn single(&mut self, depth: usize) -> Result<Condition> {
        if self.eat_word("NOT") {
            return Ok(Condition::Not(Box::new(self.nested(depth)?)));
        }
        if self.eat('(') {
            let condition = self.disjunction(depth + 1)?;
            self.expect(')')?;
            return Ok(condition);
        }
        match self.function(depth)? {
            Some(condition) => Ok(condition),
            None => self.comparison(depth),
        }
    }

    fn nested(&mut self, depth: usize) -> Result<Condition> {
        if depth > MAX_DEPTH {
            return Err(ApiError::invalid("The expression is nested too deeply"));
        }
        self.single(depth + 1)
    }

    /// A function that is a condition by itself.
    fn function(&mut self, depth: usize) -> Result<Option<Condition>> {
        let Some(Token::Word(name)) = self.tokens.peek().cloned() else { return Ok(None) };
        let names = [
            "attribute_exists",
            "attribute_not_exists",
            "attribute_type",
            "begins_with",
            "contains",
        ];
        if !names.contains(&name.as_str()) {
            return Ok(None);
        }
        self.next()?;
        self.expect('(')?;
        let condition = match name.as_str() {
            "attribute_exists" => Condition::Exists(self.path()?),
            "attribute_not_exists" => Condition::Not(Box::new(Condition::Exists(self.path()?))),
            _ => {
                let subject = self.condition_operand(depth)?;
                self.expect(',')?;
                let operand = self.condition_operand(depth)?;
                match name.as_str() {
                    "attribute_type" => Condition::has_type(subject, operand)?,
                    "begins_with" => Condition::begins_with(subject, operand)?,
                    _ => Condition::Contains(subject, operand),
                }
            }
        };
        self.expect(')')?;
        Ok(Some(condition))
    }

    fn comparison(&mut self, depth: usize) -> Result<Condition> {
        let left = self.condition_operand(depth)?;
        if self.eat_word("BETWEEN") {
            let least = self.condition_operand(depth)?;
            if !self.eat_word("AND") {
                return Err(unexpected("BETWEEN without AND"));
            }
            return Condition::between(left, least, self.condition_operand(depth)?);
        }
        if self.eat_word("IN") {
            self.expect('(')?;
            let among: Vec<Operand> = self.list(|parser| parser.condition_operand(depth))?;
            self.expect(')')?;
            if among.len() > MAX_IN_OPERANDS {
                let why = format!("The IN operator has at most {MAX_IN_OPERANDS} operands");
                return Err(ApiError::invalid(why));
            }
            return Ok(Condition::In(left, among));
        }
        let token = self.next()?;
        let comparison = match &token {
            Token::Mark('=') => Comparison::Equal,
            Token::Mark('<') if self.eat('>') => Comparison::NotEqual,
            Token::Mark('<') if self.eat('=') => Comparison::LessOrEqual,
            Token::Mark('<') => Comparison::Less,
            Token::Mark('>') if self.eat('=') => Comparison::GreaterOrEqual,
            Token::Mark('>') => Comparison::Greater,
            Token::Word(_)
            | Token::Name(_)
            | Token::Value(_)
            | Token::Index(_)
            | Token::Mark(_) => return Err(unexpected(token)),
        };
        let right = self.condition_operand(depth)?;
        let is_unordered = |operand: &Operand| {
            matches!(operand, Operand::Value(value)
                if !matches!(value, Value::S(_) | Value::N(_) | Value::B(_)))
        };
        let needs_order = !matches!(comparison, Comparison::Equal | Comparison::NotEqual);
        if needs_order && (is_unordered(&left) || is_unordered(&right)) {
            return Err(ApiError::invalid("<, <=, > and >= require operands of type S, N or B"));
        }
        Ok(Condition::Compare(left, comparison, right))
    }

    /// Parses an operand in which `size` is the only function allowed.
    pub(super) fn condition_operand(&mut self, depth: usize) -> Result<Operand> {
        let operand = self.operand(depth)?;
        if matches!(operand, Operand::IfNotExists(..) | Operand::ListAppend(..)) {
            let why = "if_not_exists and list_append are not allowed in a condition expression";
            return Err(ApiError::invalid(why));
        }
        Ok(operand)
    }

    fn eat_word(&mut self, word: &str) -> bool {
        let is_it =
            |token: &Token| matches!(token, Token::Word(other) if other.eq_ignore_ascii_case(word));
        self.tokens.next_if(is_it).is_some()
    }
}
