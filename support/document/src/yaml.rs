//! Reads YAML into a tree with line numbers, and resolves aliases and `<<`. A scalar stays as written, as in
//! Prometheus: `1.10` is not `1.1`.
use crate::Problem;
use granit_parser::{Event, Parser, ScalarStyle};
use std::collections::BTreeMap;

const DEPTH_MAX: usize = 32;
/// The most memory for a file's tree. Aliases of aliases could otherwise fill any amount.
const BYTES_MAX: usize = 8 << 20;

/// A value, and the line on which it begins.
#[derive(Debug, Clone)]
pub struct Node {
    line: usize,
    content: Content,
}

#[derive(Debug, Clone)]
enum Content {
    /// A scalar. Null is the empty text.
    Text(String),
    List(Vec<Node>),
    Map(BTreeMap<String, Node>),
}

impl Node {
    /// Returns a problem at the node's line.
    pub fn problem(&self, message: impl Into<String>) -> Problem {
        problem(self.line, message)
    }

    /// Returns the value of a key, if the node is a map that has it.
    pub fn get(&self, key: &str) -> Option<&Node> {
        if let Content::Map(entries) = &self.content { entries.get(key) } else { None }
    }

    /// Returns a scalar as it was written.
    ///
    /// # Errors
    /// If the node is a list or a map.
    pub fn text(&self) -> Result<&str, Problem> {
        match &self.content {
            Content::Text(text) => Ok(text),
            _ => Err(self.problem("expected text; put it in quotes if it begins with a bracket")),
        }
    }

    /// Returns the items of a list.
    ///
    /// # Errors
    /// If the node is neither a list nor null.
    pub fn items(&self) -> Result<&[Node], Problem> {
        match &self.content {
            Content::List(items) => Ok(items),
            Content::Text(text) if text.is_empty() => Ok(&[]),
            _ => Err(self.problem("expected a list")),
        }
    }

    /// Returns the keys and values of a map.
    ///
    /// # Errors
    /// If the node is neither a map nor null.
    pub fn entries(&self) -> Result<Vec<(&str, &Node)>, Problem> {
        match &self.content {
            Content::Map(entries) => Ok(entries.iter().map(|(key, value)| (key.as_str(), value)).collect()),
            Content::Text(text) if text.is_empty() => Ok(Vec::new()),
            _ => Err(self.problem("expected keys with values")),
        }
    }

    /// Returns the items of a list, or else the node itself.
    pub fn one_or_more(&self) -> &[Node] {
        self.items().unwrap_or(std::slice::from_ref(self))
    }
}

fn problem(line: usize, message: impl Into<String>) -> Problem {
    Problem { line, ..Problem::from_message(message.into()) }
}

/// A list or map whose end has not been read yet.
struct Open {
    line: usize,
    anchor: usize,
    /// The size of the tree when the list or map began.
    bytes_before: usize,
    /// The items, or the keys and values in turn.
    children: Vec<Node>,
}

/// Returns the root of each document in the text.
///
/// # Errors
/// If the text is not valid YAML, or too large.
pub fn documents(text: &str) -> Result<Vec<Node>, Problem> {
    let mut documents = Vec::new();
    let mut open: Vec<Open> = Vec::new();
    let mut anchors: BTreeMap<usize, (Node, usize)> = BTreeMap::new();
    let mut bytes = 0;
    for event in Parser::new_from_str(text.trim_start_matches('\u{feff}')) {
        let (event, span) = event.map_err(|error| problem(error.marker().line(), error.info()))?;
        let line = span.start.line();
        if open.len() > DEPTH_MAX || bytes > BYTES_MAX {
            return Err(problem(line, "the YAML is nested too deeply, or its aliases repeat too much"));
        }
        let bytes_before = bytes;
        bytes += size_of::<Node>();
        let (node, anchor, bytes_before) = match event {
            Event::Scalar { value: text, style, anchor_id: anchor, .. } => {
                bytes += text.len();
                let is_plain = matches!(style, ScalarStyle::Plain { .. });
                let is_null = is_plain && matches!(&*text, "~" | "null" | "Null" | "NULL");
                let text = if is_null { String::new() } else { text.into_owned() };
                (Node { line, content: Content::Text(text) }, anchor, bytes_before)
            }
            Event::Alias { anchor_id: anchor, .. } => {
                let (node, size) = anchors.get(&anchor).ok_or_else(|| problem(line, "the alias contains itself"))?;
                bytes += size;
                (node.clone(), 0, bytes_before)
            }
            Event::MappingStart { anchor_id: anchor, .. } | Event::SequenceStart { anchor_id: anchor, .. } => {
                open.push(Open { line, anchor, bytes_before, children: Vec::new() });
                continue;
            }
            Event::MappingEnd { .. } | Event::SequenceEnd { .. } => {
                let Some(Open { line, anchor, bytes_before, children }) = open.pop() else { continue };
                let is_map = matches!(event, Event::MappingEnd { .. });
                let content = if is_map { map(children)? } else { Content::List(children) };
                (Node { line, content }, anchor, bytes_before)
            }
            _ => continue,
        };
        if anchor != 0 {
            let size = bytes - bytes_before;
            anchors.insert(anchor, (node.clone(), size));
            bytes += size;
        }
        open.last_mut().map_or(&mut documents, |parent| &mut parent.children).push(node);
    }
    Ok(documents)
}

fn map(keys_and_values: Vec<Node>) -> Result<Content, Problem> {
    let mut entries = BTreeMap::new();
    let mut nodes = keys_and_values.into_iter();
    while let Some((key, value)) = nodes.next().zip(nodes.next()) {
        if entries.insert(key.text()?.to_owned(), value).is_some() {
            return Err(key.problem(format!("`{}` is given twice", key.text()?)));
        }
    }
    for merged in entries.remove("<<").iter().flat_map(Node::one_or_more) {
        for (key, value) in merged.entries()? {
            entries.entry(key.to_owned()).or_insert_with(|| value.clone());
        }
    }
    Ok(Content::Map(entries))
}
