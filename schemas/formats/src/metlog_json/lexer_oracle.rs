//! Compares the lexer with `jiter`, token by token. Shared by a property test and the fuzz target.
use super::lexer::Lexer;
use jiter::{Jiter, Peek};

/// The nesting depth at which the comparison gives up, to bound the recursion.
const DEPTH_MAX: usize = 100;

/// Defines a function that lists a JSON value's tokens and their end offsets. The function returns `None` if the value
/// is invalid or very deep.
macro_rules! tokens {
    ($name:ident, $lexer:ident) => {
        fn $name(lexer: &mut $lexer<'_>, depth: usize, tokens: &mut Vec<String>) -> Option<()> {
            let peek = lexer.peek().ok()?;
            if depth >= DEPTH_MAX {
                return None;
            }
            match peek {
                Peek::Object => {
                    let mut key = lexer.known_object().ok()?;
                    while let Some(name) = key {
                        tokens.push(name.to_owned());
                        $name(lexer, depth + 1, tokens)?;
                        key = lexer.next_key().ok()?;
                    }
                }
                Peek::Array => {
                    let mut item = lexer.known_array().ok()?;
                    while item.is_some() {
                        $name(lexer, depth + 1, tokens)?;
                        item = lexer.array_step().ok()?;
                    }
                }
                Peek::String => tokens.push(lexer.known_str().ok()?.to_owned()),
                Peek::Null => lexer.known_null().ok()?,
                peek @ (Peek::True | Peek::False) => tokens.push(lexer.known_bool(peek).ok()?.to_string()),
                peek => tokens.push(lexer.known_number_bytes(peek).ok()?.escape_ascii().to_string()),
            }
            tokens.push(lexer.current_index().to_string());
            if depth == 0 { lexer.finish().ok() } else { Some(()) }
        }
    };
}

tokens!(lexer_tokens, Lexer);
tokens!(jiter_tokens, Jiter);

/// Panics unless the lexer and `jiter` read the same tokens, and both accept or both refuse the text.
pub(super) fn compare(text: &str) {
    let mut from_lexer = Vec::new();
    let mut from_jiter = Vec::new();
    let jiter_result = jiter_tokens(&mut Jiter::new(text.as_bytes()).with_allow_inf_nan(), 0, &mut from_jiter);
    let lexer_result = lexer_tokens(&mut Lexer::new(text), 0, &mut from_lexer);
    assert_eq!((lexer_result, from_lexer), (jiter_result, from_jiter), "{text:?}");
}
