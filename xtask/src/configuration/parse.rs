//! Reads the tables, keys and comments of the documented configuration file.

/// A table of the file, or the keys before the first one. The entries of an array of tables share one.
#[derive(Default)]
pub(super) struct Table<'a> {
    /// With its brackets.
    pub header: Option<&'a str>,
    pub comment: Vec<&'a str>,
    pub groups: Vec<Group<'a>>,
    /// Its headers and keys, as a user would write them.
    pub lines: Vec<&'a str>,
}

/// A comment, and the keys up to the next one.
pub(super) struct Group<'a> {
    pub comment: Vec<&'a str>,
    pub keys: Vec<Key<'a>>,
}

pub(super) struct Key<'a> {
    pub name: &'a str,
    pub value: &'a str,
    /// False if the key is commented out. Its comment then states the default.
    pub is_default: bool,
}

/// The first paragraph is left out, since it explains the file itself.
pub(super) fn tables(text: &str) -> Result<Vec<Table<'_>>, String> {
    let mut tables = Vec::new();
    let mut table = Table::default();
    let mut comment = Vec::new();
    for (at, line) in text.lines().enumerate().skip_while(|(_, line)| !line.is_empty()) {
        let setting = line.strip_prefix('#').unwrap_or(line);
        if setting.is_empty() {
            continue;
        }
        if let Some(words) = line.strip_prefix("# ") {
            comment.push(words);
            continue;
        }
        let comment = std::mem::take(&mut comment);
        if setting.starts_with('[') {
            if table.header != Some(setting) {
                tables.push(std::mem::replace(&mut table, Table { header: Some(setting), ..Table::default() }));
            }
            table.comment.extend(comment);
        } else if let Some((name, value)) = setting.split_once(" = ") {
            table.add(comment, Key { name, value, is_default: setting == line });
        } else {
            return Err(format!("line {} is no comment, table or `key = value` on one line: {line}", at + 1));
        }
        table.lines.push(setting);
    }
    tables.push(table);
    Ok(tables)
}

impl<'a> Table<'a> {
    fn add(&mut self, comment: Vec<&'a str>, key: Key<'a>) {
        let is_repeated = self.groups.iter().flat_map(|group| &group.keys).any(|known| known.name == key.name);
        match self.groups.last_mut() {
            Some(_) if comment.is_empty() && is_repeated => (),
            Some(group) if comment.is_empty() => group.keys.push(key),
            _ => self.groups.push(Group { comment, keys: vec![key] }),
        }
    }
}
