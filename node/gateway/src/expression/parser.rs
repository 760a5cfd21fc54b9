//! The parser: from text to paths and changes.

use std::{iter::Peekable, vec::IntoIter};

use super::{
    Change, Condition, Operand, Path, Scope,
    path::{MAX_STEPS, Step},
    token::{Token, tokens, unexpected},
};
use crate::error::{ApiError, Result};

pub(super) struct Parser<'a> {
    pub(super) tokens: Peekable<IntoIter<Token>>,
    scope: &'a mut Scope,
}

/// The deepest operand: each level is a call of the parser.
pub(super) const MAX_DEPTH: usize = 32;

/// Parses a `ProjectionExpression`.
pub(crate) fn projection(expression: &str, scope: &mut Scope) -> Result<Vec<Path>> {
    let mut parser = Parser { tokens: tokens(expression)?.into_iter().peekable(), scope };
    let paths = parser.list(Parser::path)?;
    parser.end()?;
    Ok(paths)
}

/// Parses a condition.
pub(crate) fn condition(expression: &str, scope: &mut Scope) -> Result<Condition> {
    let mut parser = Parser { tokens: tokens(expression)?.into_iter().peekable(), scope };
    let condition = parser.disjunction(0)?;
    parser.end()?;
    Ok(condition)
}

/// Parses an `UpdateExpression`.
pub(crate) fn update(expression: &str, scope: &mut Scope) -> Result<Vec<Change>> {
    let mut parser = Parser { tokens: tokens(expression)?.into_iter().peekable(), scope };
    let mut changes: Vec<Change> = Vec::new();
    let mut clauses = Vec::new();
    while let Some(token) = parser.tokens.next() {
        let Token::Word(clause) = &token else { return Err(unexpected(token)) };
        let clause = clause.to_ascii_uppercase();
        changes.extend(match clause.as_str() {
            "SET" => parser.list(Parser::set)?,
            "REMOVE" => parser.list(|parser| Ok(Change::Remove(parser.path()?)))?,
            "ADD" => parser.list(|parser| Ok(Change::Add(parser.path()?, parser.value()?)))?,
            "DELETE" => {
                parser.list(|parser| Ok(Change::Delete(parser.path()?, parser.value()?)))?
            }
            _ => return Err(unexpected(token)),
        });
        if clauses.contains(&clause) {
            let why =
                format!("Invalid UpdateExpression: The \"{clause}\" section can only be used once");
            return Err(ApiError::invalid(why));
        }
        clauses.push(clause);
    }
    for (at, change) in changes.iter().enumerate() {
        if changes[..at].iter().any(|other| other.path().overlaps(change.path())) {
            let why = "Invalid UpdateExpression: Two document paths overlap with each other";
            return Err(ApiError::invalid(why));
        }
    }
    Ok(changes)
}

impl Parser<'_> {
    pub(super) fn next(&mut self) -> Result<Token> {
        self.tokens.next().ok_or_else(|| unexpected("<EOF>"))
    }

    fn end(&mut self) -> Result<()> {
        self.tokens.next().map_or(Ok(()), |token| Err(unexpected(token)))
    }

    pub(super) fn expect(&mut self, expect: char) -> Result<()> {
        let token = self.next()?;
        if token == Token::Mark(expect) { Ok(()) } else { Err(unexpected(token)) }
    }

    pub(super) fn eat(&mut self, expect: char) -> bool {
        self.tokens.next_if_eq(&Token::Mark(expect)).is_some()
    }

    /// One or more, with commas between them.
    pub(super) fn list<T>(
        &mut self,
        mut one: impl FnMut(&mut Self) -> Result<T>,
    ) -> Result<Vec<T>> {
        let mut all = vec![one(self)?];
        while self.eat(',') {
            all.push(one(self)?);
        }
        Ok(all)
    }

    fn name(&mut self) -> Result<String> {
        match self.next()? {
            Token::Word(name) => Ok(name),
            Token::Name(placeholder) => self.scope.name(&placeholder),
            other @ (Token::Value(_) | Token::Index(_) | Token::Mark(_)) => Err(unexpected(other)),
        }
    }

    pub(super) fn path(&mut self) -> Result<Path> {
        let attribute = self.name()?;
        self.path_from(attribute)
    }

    fn path_from(&mut self, attribute: String) -> Result<Path> {
        let mut steps = Vec::new();
        loop {
            if self.eat('.') {
                steps.push(Step::Key(self.name()?));
            } else if self.eat('[') {
                let token = self.next()?;
                let Token::Index(index) = token else { return Err(unexpected(token)) };
                steps.push(Step::Index(index));
                self.expect(']')?;
            } else {
                return Ok(Path { attribute, steps });
            }
            if steps.len() > MAX_STEPS {
                return Err(ApiError::invalid("The document path has too many nesting elements"));
            }
        }
    }

    fn value(&mut self) -> Result<crate::value::Value> {
        let token = self.next()?;
        let Token::Value(placeholder) = &token else { return Err(unexpected(token)) };
        self.scope.value(placeholder)
    }

    fn set(&mut self) -> Result<Change> {
        let path = self.path()?;
        self.expect('=')?;
        let first = self.operand(0)?;
        let operand = if self.eat('+') {
            Operand::Sum(Box::new(first), Box::new(self.operand(0)?))
        } else if self.eat('-') {
            Operand::Difference(Box::new(first), Box::new(self.operand(0)?))
        } else {
            first
        };
        Ok(Change::Set(path, operand))
    }

    pub(super) fn operand(&mut self, depth: usize) -> Result<Operand> {
        if depth > MAX_DEPTH {
            return Err(ApiError::invalid("The expression has too many nested functions"));
        }
        if let Some(Token::Value(_)) = self.tokens.peek() {
            return Ok(Operand::Value(self.value()?));
        }
        let name = match self.next()? {
            Token::Word(name) => name,
            Token::Name(placeholder) => {
                let name = self.scope.name(&placeholder)?;
                return Ok(Operand::Path(self.path_from(name)?));
            }
            other @ (Token::Value(_) | Token::Index(_) | Token::Mark(_)) => {
                return Err(unexpected(other));
            }
        };
        if !self.eat('(') {
            return Ok(Operand::Path(self.path_from(name)?));
        }
        let function = match name.as_str() {
            "if_not_exists" => {
                let path = self.path()?;
                self.expect(',')?;
                Operand::IfNotExists(path, Box::new(self.operand(depth + 1)?))
            }
            "list_append" => {
                let first = Box::new(self.operand(depth + 1)?);
                self.expect(',')?;
                Operand::ListAppend(first, Box::new(self.operand(depth + 1)?))
            }
            "size" => Operand::Size(Box::new(self.condition_operand(depth + 1)?)),
            _ => {
                let why = format!("Invalid function name; function: {name}");
                return Err(ApiError::invalid(why));
            }
        };
        self.expect(')')?;
        Ok(function)
    }
}
