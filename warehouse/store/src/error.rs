//! The error of opening a store.
use std::path::PathBuf;

/// Why a store cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The text is not a URL, or of an unsupported kind.
    #[error(
        "`{url}` is not file:///directory, s3://bucket/prefix, gs://bucket/prefix or az://container/prefix{detail}"
    )]
    Url {
        /// The text that was given, without credentials.
        url: String,
        /// Either empty, or `: ` followed by the URL parser's error.
        detail: String,
    },
    /// An option that this kind of store does not have.
    #[error("`{scheme}` has no option `{key}`")]
    Option {
        /// The scheme of the URL.
        scheme: String,
        /// The name of the unknown option.
        key: String,
    },
    /// The directory of a `file://` URL cannot be created.
    #[error("directory `{}`: {error}", folder.display())]
    Folder {
        /// The path in the URL.
        folder: PathBuf,
        /// The OS error.
        error: std::io::Error,
    },
    /// The store's client refuses the configuration.
    #[error(transparent)]
    Store(#[from] object_store::Error),
}
