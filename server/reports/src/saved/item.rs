//! The file format of a saved item, such as a report or a dashboard.
//!
//! The file is TOML. The first line is a comment with the item's origin and a checksum:
//!
//! ```text
//! # saved by {"author":"ann","owner":{"groups":["shop"]},"loggers":["shop"],"checksum":"…"}
//! title = "Errors"
//! ```
use super::{Error, TEXT_BYTES_MAX};
use crate::range::Micros;
use metlog_engine::Permissions;
use metlog_read::permissions::owner::Owner;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;

/// The start of the first line. The line is a TOML comment, so the file is still a valid report if it is copied to the
/// reports folder (the setting `web.reports`).
const HEADER: &str = "# saved by ";

/// The kinds of item that can be saved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Kind {
    /// A query, and how to show the result.
    Report,
    /// A page of reports.
    Dashboard,
    /// A pause in an alert's notifications.
    Silence,
    /// What an editor decided about an exception.
    Exception,
    /// A form that was sent.
    Submission,
}

impl Kind {
    /// Returns the name of the kind's directory in the store, which is also the path in URLs.
    pub fn plural(self) -> &'static str {
        match self {
            Kind::Report => "reports",
            Kind::Dashboard => "dashboards",
            Kind::Silence => "silences",
            Kind::Exception => "exceptions",
            Kind::Submission => "submissions",
        }
    }
}

/// Who saved an item, and whose it is.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Origin {
    /// The user who saved the item last, or `None` on a server without users.
    pub author: Option<String>,
    /// `None` if the item was saved by an earlier release, or on a server without users.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Owner>,
    /// The item's loggers; `None` means all. The file has those of the time of saving. In an [`Item`] from the library,
    /// they are the present ones of its groups, if those still exist.
    pub loggers: Option<BTreeSet<String>>,
    /// True if every user may open the item. The checksum leaves it out, because a server of 0.1.1 would otherwise take
    /// the file for damaged.
    #[serde(default, rename = "shared", skip_serializing_if = "std::ops::Not::not")]
    pub is_shared: bool,
}

/// The JSON of the first line.
#[derive(Serialize, Deserialize)]
struct Header {
    #[serde(flatten)]
    origin: Origin,
    /// Absent in files from earlier releases.
    checksum: Option<String>,
}

impl Origin {
    /// Returns the owner if it is a group, or several.
    pub fn group(&self) -> Option<&Owner> {
        self.owner.as_ref().filter(|owner| matches!(owner, Owner::Groups(_)))
    }

    fn checksum(&self, text: &str) -> String {
        let content = match &self.owner {
            Some(owner) => serde_json::json!([self.author, self.loggers, text, owner]),
            None => serde_json::json!([self.author, self.loggers, text]),
        };
        hex::encode(&Sha256::digest(content.to_string())[..8])
    }

    /// Returns the content of the file for `text`, with the header in front.
    pub(super) fn file(&self, text: &str) -> Result<String, Error> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(Error::TooLarge(text.len()));
        }
        let header = Header { origin: self.clone(), checksum: Some(self.checksum(text)) };
        Ok(format!("{HEADER}{}\n{text}", serde_json::json!(header)))
    }

    /// Splits a file into the origin and the text, and verifies the checksum.
    pub(super) fn split(file: &[u8]) -> Result<(Origin, String), Damage> {
        let file = std::str::from_utf8(file).map_err(|_| Damage::NotText)?;
        let (header, text) = file.strip_prefix(HEADER).and_then(|rest| rest.split_once('\n')).ok_or(Damage::Header)?;
        let Header { origin, checksum } = serde_json::from_str(header).map_err(|_| Damage::Header)?;
        if checksum.is_some_and(|checksum| checksum != origin.checksum(text)) {
            return Err(Damage::Checksum);
        }
        Ok((origin, text.to_owned()))
    }
}

/// Why an item's text cannot be used.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum Damage {
    /// The file is not valid UTF-8.
    #[error("is not UTF-8 text")]
    NotText,
    /// The file's first line is missing or malformed.
    #[error("its first line does not say who saved it")]
    Header,
    /// Something other than metlog has changed the file.
    #[error("does not match its checksum; if it was edited by hand, remove `checksum` from its first line")]
    Checksum,
    /// The file exceeds the size limit.
    #[error("is too large")]
    TooLarge,
    /// The store failed, for this reason.
    #[error("cannot be read: {0}")]
    Unreadable(String),
}

/// One version of a saved item, such as a report or a dashboard.
#[derive(Debug, Clone, PartialEq)]
pub struct Item {
    /// The item's name in URLs, which stays the same when the title changes.
    pub name: String,
    /// The version number, which starts at 1 and grows with each change.
    pub version: u64,
    /// When this version was stored.
    pub saved_at: Micros,
    /// The item's owner. If the file is damaged, its loggers are unknown and are taken to be all loggers. Only users
    /// who may read everything can then see or change the item.
    pub origin: Origin,
    /// The TOML without the header, or the reason why the text cannot be used.
    pub text: Result<String, Damage>,
}

impl Item {
    /// Returns true if the user may read all of the item's loggers, or the item is shared.
    pub fn can_be_seen_by(&self, user: &Permissions) -> bool {
        self.origin.is_shared || user.covers(self.origin.loggers.as_ref())
    }

    /// Returns true if the user is an editor of all of the item's loggers.
    pub fn can_be_changed_by(&self, user: &Permissions) -> bool {
        user.can_edit() && user.for_editing().covers(self.origin.loggers.as_ref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flipped_bit_changes_neither_the_text_nor_the_origin() {
        let loggers = Some(["shop".to_owned()].into());
        let released = Origin { author: Some("ann".into()), loggers, ..Origin::default() };
        let origin = Origin { owner: Some(Owner::from_group("shop")), ..released.clone() };
        let item = (origin.clone(), "above = 10\n".to_owned());
        let mut file = origin.file(&item.1).unwrap().into_bytes();
        assert_eq!(Origin::split(&file).as_ref(), Ok(&item));
        for bit in 0..8 * file.len() {
            file[bit / 8] ^= 1 << (bit % 8);
            assert!(Origin::split(&file).ok().is_none_or(|found| found == item), "bit {bit}");
            file[bit / 8] ^= 1 << (bit % 8);
        }
        let unchecked = b"# saved by {\"author\":\"ann\",\"loggers\":[\"shop\"]}\nabove = 10\n";
        assert_eq!(Origin::split(unchecked), Ok((released, item.1)));
    }
}
