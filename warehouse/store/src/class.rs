//! The three classes of a store's errors, which decide what a reader or a compactor does next.
use object_store::Error;

/// Error codes and messages with which a store refuses one object, whatever the HTTP status. The first three mean that
/// the object is in an archive tier, at Amazon or Azure. The others, from Amazon, Google and Azure, mean that the
/// object's encryption key is unavailable.
const REFUSALS: [&str; 10] = [
    "InvalidObjectState",
    "BlobArchived",
    "BlobBeingRehydrated",
    "<Code>KMS.",
    "stored using a form of Server Side Encryption",
    "ResourceIsEncryptedWithCustomerEncryptionKey",
    "CloudKmsDisabledKey",
    "CloudKmsDecryptionKeyNotFound",
    "BlobUsesCustomerSpecifiedEncryption",
    "KeyVaultEncryptionKeyNotFound",
];

/// Error codes that look like a refusal, but concern every object.
const STORE_FAULTS: [&str; 9] = [
    "InvalidAccessKeyId",
    "SignatureDoesNotMatch",
    "ExpiredToken",
    "RequestTimeTooSkewed",
    "AuthenticationFailed",
    "AllAccessDisabled",
    "AccountIsDisabled",
    "AccountProblem",
    "KMS.ThrottlingException",
];

/// How S3 and Azure refuse one key of a bulk delete, for example because of a lock or a legal hold.
const KEY_REFUSALS: [&str; 3] = ["(code: AccessDenied)", "(code: 403)", "(code: 409)"];

/// What a failed request says about the object and the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorClass {
    /// The object does not exist.
    Gone,
    /// The store works, but refuses this object, for example because the object is archived. The rows are not lost.
    Refused,
    /// The store is down, overloaded or misconfigured, so the error says nothing about the object.
    Failing,
}

impl From<&Error> for ErrorClass {
    fn from(error: &Error) -> ErrorClass {
        match error {
            Error::NotFound { .. } => ErrorClass::Gone,
            _ if mentions(error, &STORE_FAULTS) => ErrorClass::Failing,
            // Azure refuses a read with the status 409, which `object_store` turns into `AlreadyExists`.
            Error::PermissionDenied { .. } | Error::AlreadyExists { .. } => ErrorClass::Refused,
            _ if names_refusal(error) || mentions(error, &KEY_REFUSALS) => ErrorClass::Refused,
            _ => ErrorClass::Failing,
        }
    }
}

/// True if the store has said why it refuses an object, for example that the object is archived.
///
/// Such a reason proves that the object exists. A 403 without a reason does not, because some stores also send it for a
/// missing object.
pub fn names_refusal(error: &Error) -> bool {
    mentions(error, &REFUSALS)
}

/// True if the error's text contains one of `codes`. `object_store` keeps a response's error code only as text.
pub(crate) fn mentions(error: &Error, codes: &[&str]) -> bool {
    let text = error.to_string();
    codes.iter().any(|code| text.contains(code))
}
