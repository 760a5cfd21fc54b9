//! Tokens of expressions.

use std::fmt;

use crate::error::{ApiError, Result};

/// The longest expression, in bytes, as in DynamoDB. It bounds the depth of a chain of `AND`s too.
const MAX_EXPRESSION_BYTES: usize = 4_096;

/// A token.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Token {
    /// A keyword, a function or an attribute's name.
    Word(String),
    /// `#name`
    Name(String),
    /// `:value`
    Value(String),
    /// A place in a list.
    Index(usize),
    /// One of `. [ ] ( ) , = + - < >`
    Mark(char),
}

/// Splits an expression into tokens.
pub(super) fn tokens(expression: &str) -> Result<Vec<Token>> {
    if expression.len() > MAX_EXPRESSION_BYTES || expression.trim().is_empty() {
        let why = format!(
            "it has {} bytes; 1 to {MAX_EXPRESSION_BYTES} are allowed",
            expression.trim().len()
        );
        return Err(ApiError::invalid(format!("Invalid expression: {why}")));
    }
    let mut tokens = Vec::new();
    let mut rest = expression.trim_start();
    while let Some(first) = rest.chars().next() {
        let begins = usize::from(matches!(first, '#' | ':'));
        let length = rest[begins..].find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let length = begins + length.unwrap_or(rest.len() - begins);
        let (text, left) = rest.split_at(length.max(first.len_utf8()));
        tokens.push(match first {
            '#' if length > 1 => Token::Name(text.to_owned()),
            ':' if length > 1 => Token::Value(text.to_owned()),
            '0'..='9' => Token::Index(text.parse().map_err(|_| unexpected(text))?),
            '.' | '[' | ']' | '(' | ')' | ',' | '=' | '+' | '-' | '<' | '>' => Token::Mark(first),
            _ if first.is_ascii_alphabetic() || first == '_' => Token::Word(text.to_owned()),
            _ => return Err(unexpected(text)),
        });
        rest = left.trim_start();
    }
    Ok(tokens)
}

/// The error for a token that does not belong where it is.
pub(super) fn unexpected(token: impl fmt::Display) -> ApiError {
    ApiError::invalid(format!("Invalid expression: Syntax error; token: \"{token}\""))
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Word(text) | Self::Name(text) | Self::Value(text) => f.write_str(text),
            Self::Index(index) => write!(f, "{index}"),
            Self::Mark(mark) => write!(f, "{mark}"),
        }
    }
}
