//! The help on searching messages, which the web UI and `metlog tail` both show.

/// Examples of terms, each with its meaning.
pub const TERMS: [(&str, &str); 18] = [
    ("refused \"not found\"", "words and phrases, in any case, in the text or in any field"),
    ("text:refused", "in the text or the exception only, which is faster"),
    ("-health pool*", "without a word; a word that starts so"),
    ("4bf92f3577b34da6", "a trace or request ID, in the text or in any field"),
    ("user:u3", "a field named user, or ending in .user, has this value"),
    ("service:(web OR api)", "one of several values"),
    ("amount:[50 TO 100]", "a range, with * for an open end; also took_ms>1.5s"),
    ("type=login", "equal; also logger, hostname, pid, env_version, token, fields.<key>"),
    ("logger=shop*", "starts with"),
    ("logger!=web", "not equal, or missing"),
    ("payload~time.?out", "matches a regular expression, in this case only; !~ does not"),
    ("severity<=warning", "numbers, and severities by name: 0 is the most severe; also < > >="),
    ("timestamp>=2026-01-31T12:00:00Z", "times"),
    ("fields.ms>500", "field values compared as numbers"),
    ("pattern=\"took <*>\"", "the payload, with numbers, IDs and addresses masked"),
    ("extract=\"took <ms:duration>\"", "makes a part of the text a field; also :number, :size, :text"),
    ("token=login logger=web", "both must match, the same as and"),
    ("not (type=page or token=health)", "not, or, and parentheses"),
];
