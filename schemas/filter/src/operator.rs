//! The operators of the filter language: their spelling, and how they relate to each other.
use std::fmt;

/// How a term compares a column with a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Operator {
    /// `=`
    Equal,
    /// `!=`
    NotEqual,
    /// `~`: a regular expression matches a part of the value.
    Matches,
    /// `!~`
    NotMatches,
    /// `<`
    Less,
    /// `<=`
    AtMost,
    /// `>`
    Greater,
    /// `>=`
    AtLeast,
}

use Operator::{AtLeast, AtMost, Equal, Greater, Less, Matches, NotEqual, NotMatches};

impl Operator {
    /// All operators, each before any whose sign is a prefix of its own.
    pub(crate) const ALL: [Operator; 8] = [NotEqual, NotMatches, AtMost, AtLeast, Equal, Matches, Less, Greater];

    /// The operator as a filter spells it, which is also how SQL does.
    pub fn sign(self) -> &'static str {
        match self {
            Equal => "=",
            NotEqual => "!=",
            Matches => "~",
            NotMatches => "!~",
            Less => "<",
            AtMost => "<=",
            Greater => ">",
            AtLeast => ">=",
        }
    }

    /// The operator with exactly this sign.
    pub fn from_sign(sign: &str) -> Option<Operator> {
        Operator::ALL.into_iter().find(|operator| operator.sign() == sign)
    }

    /// The operator that a value passes exactly when it fails this one: `!=` for `=`, and `>=` for `<`.
    pub(crate) fn negated(self) -> Operator {
        match self {
            Equal => NotEqual,
            NotEqual => Equal,
            Matches => NotMatches,
            NotMatches => Matches,
            Less => AtLeast,
            AtMost => Greater,
            Greater => AtMost,
            AtLeast => Less,
        }
    }

    /// The operator that gives the same result when its sides are swapped: `>` for `<`.
    pub(crate) fn reversed(self) -> Operator {
        match self {
            Less => Greater,
            AtMost => AtLeast,
            Greater => Less,
            AtLeast => AtMost,
            Equal | NotEqual | Matches | NotMatches => self,
        }
    }

    /// True for `!=` and `!~`, which also select the rows that lack the value.
    pub(crate) fn is_negative(self) -> bool {
        matches!(self, NotEqual | NotMatches)
    }

    /// True for `=` and `!=`.
    pub(crate) fn is_equality(self) -> bool {
        matches!(self, Equal | NotEqual)
    }

    /// True for `~` and `!~`, whose value is a regular expression.
    pub fn is_pattern(self) -> bool {
        matches!(self, Matches | NotMatches)
    }
}

impl fmt::Display for Operator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.sign())
    }
}
