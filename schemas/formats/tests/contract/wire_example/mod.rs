//! Helpers for generating the files `schemas/examples/wire.v1.*`. A `.hex` file has a datagram's bytes, and a `.json`
//! file has the decoded contents.
use metlog_model::wire::v1::{Datagram, Frame};
use serde_json::{Value, json};

/// A datagram begins with three magic bytes, a version, flags, and the header's length as a `u16`.
const PREAMBLE_BYTES: usize = 7;
/// A frame begins with the length of its body, as a `u16`.
const LENGTH_BYTES: usize = 2;

/// Copies an unsigned datagram that has one frame, applies `edit` to the frame's body, and corrects the frame's length.
pub(crate) fn edit_frame(datagram: &[u8], edit: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let header_bytes = u16::from_le_bytes([datagram[PREAMBLE_BYTES - 2], datagram[PREAMBLE_BYTES - 1]]);
    let frame_start = PREAMBLE_BYTES + usize::from(header_bytes);
    let mut body = datagram[frame_start + LENGTH_BYTES..].to_vec();
    edit(&mut body);
    let length = u16::try_from(body.len()).unwrap().to_le_bytes();
    [&datagram[..frame_start], &length, &body].concat()
}

/// The offset of the first occurrence of `text` in a frame.
pub(crate) fn offset_of(text: &str, frame: &[u8]) -> usize {
    frame.windows(text.len()).position(|window| window == text.as_bytes()).unwrap()
}

/// The text of a `.hex` file, with sixteen bytes per line.
pub(crate) fn hex(bytes: &[u8]) -> String {
    let line = |line: &[u8]| line.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(" ");
    bytes.chunks(16).map(line).collect::<Vec<_>>().join("\n") + "\n"
}

/// A frame as JSON. `describe_other` describes the frame if it is not a message.
fn describe_frame(frame: Frame<'_>, describe_other: impl Fn(Frame<'_>) -> Value) -> Value {
    let Frame::Message(view) = frame else { return describe_other(frame) };
    let message = view.to_message();
    json!({
        "timestamp": message.timestamp, "type": message.r#type, "logger": message.logger,
        "severity": message.severity.number(), "hostname": message.hostname, "pid": message.pid,
        "tokens": message.tokens, "payload": message.payload, "fields": message.fields,
        "env_version": message.env_version,
    })
}

/// The text of a datagram's `.json` file. `describe_other` describes the frames that are not messages.
pub(crate) fn described(bytes: &[u8], describe_other: impl Fn(Frame<'_>) -> Value) -> String {
    let datagram = Datagram::decode(bytes).unwrap();
    let header = datagram.header;
    let frames: Vec<Value> = datagram.frames().map(|frame| describe_frame(frame.unwrap(), &describe_other)).collect();
    let described = json!({
        "header": {
            "sender": header.sender, "sequence": header.sequence, "opened_at": header.opened_at,
            "dropped": header.dropped, "pid": header.pid, "hostname": header.hostname, "logger": header.logger,
            "key_id": header.key_id,
        },
        "messages": frames,
    });
    serde_json::to_string_pretty(&described).unwrap() + "\n"
}

/// Asserts that a file in `examples` has this content. If `METLOG_WRITE_EXAMPLES` is set, writes the file first.
#[track_caller]
pub(crate) fn is_written(name: &str, content: &str) {
    let path = std::path::Path::new("../examples").join(name);
    if std::env::var_os("METLOG_WRITE_EXAMPLES").is_some() {
        std::fs::write(&path, content).unwrap();
    }
    assert_eq!(std::fs::read_to_string(&path).unwrap_or_default(), content, "{name}");
}
