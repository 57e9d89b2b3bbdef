//! Runs the templates in a rule's labels and annotations, which are Go templates as in Prometheus.
//!
//! The crate `gotmpl` parses a template and runs it. Between these two steps, this module rejects the functions and
//! variables that metlog lacks, and pipes values through two functions of its own:
//!
//! ```text
//! {{ toUpper $labels.job }}    runs as    {{ toUpper ($labels.job | checked) | checked | printed }}
//! ```
//!
//! `checked` turns a missing label into the empty string, and limits the work, since templates run inside the server.
//! `printed` writes a value in the rule's [`Style`].
mod format;
mod functions;
#[cfg(test)]
mod tests;

use crate::rule::instances::Labels;
use gotmpl::parse::{CommandNode, Expr, ListNode, Node, Parser, PipeNode, Pos};
use gotmpl::{TemplateError, Value, tmap};
use metlog_reports::number::rounded;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The variables that every template has.
const PREAMBLE: &str =
    "{{$labels := .Labels}}{{$value := .Value}}{{$externalLabels := .ExternalLabels}}{{$externalURL := .ExternalURL}}";
const CHECKED: &str = "checked";
const PRINTED: &str = "printed";
/// The longest text that a template may produce.
pub(crate) const OUTPUT_BYTES_MAX: usize = 16 * 1024;
/// The most bytes that all values of one run may have together.
const WORK_BYTES_MAX: usize = 256 * 1024;
/// What a value counts towards [`WORK_BYTES_MAX`] besides its text.
const VALUE_BYTES: usize = 64;
/// The most iterations of all loops in one run.
const ITERATIONS_MAX: u64 = 1_000;
/// The most `else` in a template. `gotmpl` limits other nesting, but recurses for each `else if`.
const BRANCHES_MAX: usize = 50;

/// How `{{ $value }}` and `{{ $labels }}` are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Style {
    /// `0.333` and `job=node`.
    Rounded,
    /// `0.3333333333333333` and `map[job:node]`.
    Prometheus,
}

/// What templates know about the server, as `$externalLabels` and `$externalURL`.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Server {
    pub labels: Labels,
    pub url: String,
}

/// Why a template cannot be parsed or run.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("metlog's templates have no `{0}`; write the text without it")]
    Unsupported(String),
    #[error("the text is longer than {OUTPUT_BYTES_MAX} bytes")]
    TooLong,
    #[error("{0}")]
    Invalid(String),
}

impl From<TemplateError> for Error {
    fn from(error: TemplateError) -> Error {
        match error {
            // The position is left out, because the column would count the preamble.
            TemplateError::Parse { message, .. } | TemplateError::Lex { message, .. } => Error::Invalid(message),
            TemplateError::Io(_) | TemplateError::Write => Error::TooLong,
            other => Error::Invalid(other.to_string()),
        }
    }
}

/// A template that is ready to run.
pub(crate) struct Template {
    program: gotmpl::Template,
    /// The bytes that the current run has handled.
    work: Arc<AtomicUsize>,
}

impl Template {
    /// Checks that a template from Prometheus is valid, and uses only functions, fields and formats that metlog has.
    pub(crate) fn check(text: &str) -> Result<(), Error> {
        parse(text, Style::Prometheus).map(drop)
    }

    pub(crate) fn new(text: &str, style: Style) -> Result<Template, Error> {
        let tree = parse(text, style)?;
        let work = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&work);
        let program = functions::add_to(gotmpl::Template::new(""))
            .func(CHECKED, move |piped| checked(&piped[0], &counter))
            .func(PRINTED, move |piped| printed(&piped[0], style).map(Value::from))
            .func("printf", move |arguments| printf(arguments, style))
            .max_range_iters(ITERATIONS_MAX)
            .add_parse_tree("alert", tree);
        Ok(Template { program, work })
    }

    pub(crate) fn run(&self, labels: &Labels, value: f64, server: &Server) -> Result<String, Error> {
        self.work.store(0, Ordering::Relaxed);
        let mut output = std::io::Cursor::new([0; OUTPUT_BYTES_MAX]);
        let alert = tmap! {
            "Labels" => labels, "Value" => value, "ExternalLabels" => &server.labels, "ExternalURL" => server.url.clone()
        };
        self.program.execute_template(&mut output, "alert", &alert)?;
        Ok(String::from_utf8_lossy(&output.get_ref()[..output.position() as usize]).into_owned())
    }
}

fn checked(value: &Value, work: &AtomicUsize) -> gotmpl::Result<Value> {
    let bytes = VALUE_BYTES + value.to_string().len();
    if work.fetch_add(bytes, Ordering::Relaxed) + bytes > WORK_BYTES_MAX {
        return Err(too_much_work());
    }
    Ok(if matches!(value, Value::Nil) { "".into() } else { value.clone() })
}

fn too_much_work() -> TemplateError {
    TemplateError::Exec(format!("the template handles more than {WORK_BYTES_MAX} bytes"))
}

fn printed(value: &Value, style: Style) -> gotmpl::Result<String> {
    Ok(match (value, style) {
        (Value::Float(number), Style::Rounded) => rounded(*number),
        (Value::Map(labels), Style::Rounded) => {
            Vec::from_iter(labels.iter().map(|(name, value)| format!("{name}={value}"))).join(", ")
        }
        _ => format::plain(value)?,
    })
}

/// Go marks a format that does not suit its value, as in `%!d(float64=3)`. The rounded style writes only the value then.
fn printf(arguments: &[Value], style: Style) -> gotmpl::Result<Value> {
    let text = format::printf(arguments)?;
    match arguments {
        [_, value] if style == Style::Rounded && text.to_string().contains("%!") => Ok(value.clone()),
        _ => Ok(text),
    }
}

fn parse(text: &str, style: Style) -> Result<ListNode, Error> {
    if text.matches("else").count() > BRANCHES_MAX {
        return Err(Error::Invalid(format!("the template has more than {BRANCHES_MAX} `else`")));
    }
    let (mut tree, _) = Parser::new(&format!("{PREAMBLE}{text}"), "{{", "}}")?.parse()?;
    Rewriter { style, variables: vec!["$".to_owned()] }.list(&mut tree, true)?;
    Ok(tree)
}

/// Checks a parsed template, and adds the calls of `checked` and `printed`.
struct Rewriter {
    style: Style,
    /// The variables that have been declared so far.
    variables: Vec<String>,
}

impl Rewriter {
    /// `is_dot_the_alert` is false inside `with` and `range`, where `.` stands for another value, such as the labels.
    fn list(&mut self, list: &mut ListNode, is_dot_the_alert: bool) -> Result<(), Error> {
        for node in &mut list.nodes {
            let keeps_dot = matches!(node, Node::If(_));
            match node {
                Node::Action(action) => {
                    self.pipe(&mut action.pipe, is_dot_the_alert)?;
                    if action.pipe.decl.is_empty() {
                        action.pipe.commands.push(call(PRINTED, action.pos));
                    }
                }
                Node::If(branch) | Node::With(branch) | Node::Range(branch) => {
                    self.pipe(&mut branch.pipe, is_dot_the_alert)?;
                    self.list(&mut branch.body, is_dot_the_alert && keeps_dot)?;
                    branch.else_body.iter_mut().try_for_each(|body| self.list(body, is_dot_the_alert))?;
                }
                Node::List(list) => self.list(list, is_dot_the_alert)?,
                Node::Template(_) | Node::Define(_) => return Err(Error::Unsupported("template".to_owned())),
                Node::Text(_) | Node::Break(_) | Node::Continue(_) => (),
            }
        }
        Ok(())
    }

    fn pipe(&mut self, pipe: &mut PipeNode, is_dot_the_alert: bool) -> Result<(), Error> {
        for mut command in std::mem::take(&mut pipe.commands) {
            if let [Expr::Identifier(_, function), Expr::String(_, text), values @ ..] = &command.args[..]
                && function == "printf"
            {
                // Try the format without values, so that a feature which metlog lacks, such as `%[1]d`, is rejected now
                // and not only when an alert fires.
                format::printf(&[Value::String(Arc::clone(text))])?;
                let piped = usize::from(!pipe.commands.is_empty());
                if let (Style::Prometheus, Some(odd)) = (self.style, format::unlike_go(text, values.len() + piped)) {
                    return Err(Error::Unsupported(odd.to_owned()));
                }
            }
            command.args.iter_mut().try_for_each(|argument| self.expression(argument, is_dot_the_alert))?;
            for argument in command.args.iter_mut().skip(1) {
                let pos = argument.pos();
                let commands = vec![CommandNode { pos, args: vec![argument.clone()] }, call(CHECKED, pos)];
                *argument = Expr::Pipe(pos, PipeNode { pos, decl: Vec::new(), commands, is_assign: false });
            }
            pipe.commands.extend([command, call(CHECKED, pipe.pos)]);
        }
        self.variables.extend(pipe.decl.iter().map(ToString::to_string));
        Ok(())
    }

    fn expression(&mut self, expression: &mut Expr, is_dot_the_alert: bool) -> Result<(), Error> {
        let is_field_of_alert = |name: &str| matches!(name, "Labels" | "Value" | "ExternalLabels" | "ExternalURL");
        let unknown = match expression {
            Expr::Pipe(_, pipe) => return self.pipe(pipe, is_dot_the_alert),
            Expr::Chain(_, inner, _) => return self.expression(inner, is_dot_the_alert),
            Expr::Identifier(_, name) if !functions::exists(name) => Some(&*name),
            Expr::Variable(_, name, _) if !self.variables.contains(&name.to_string()) => Some(&*name),
            Expr::Field(_, path) if is_dot_the_alert => path.first().filter(|it| !is_field_of_alert(it)),
            Expr::Variable(_, name, path) if name == "$" => path.first().filter(|it| !is_field_of_alert(it)),
            _ => None,
        };
        unknown.map_or(Ok(()), |name| Err(Error::Unsupported(name.to_string())))
    }
}

fn call(function: &str, pos: Pos) -> CommandNode {
    CommandNode { pos, args: vec![Expr::Identifier(pos, function.into())] }
}
