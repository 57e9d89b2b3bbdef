//! Hive's `hex`, `md5` and `sha2`, which all give hexadecimal digits.
use super::arguments::{integers, texts};
use arrow::array::{ArrayRef, AsArray, BinaryArray, StringArray};
use arrow::compute::cast;
use arrow::datatypes::DataType;
use datafusion::error::Result;
use md5::Md5;
use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};
use std::sync::Arc;

/// `hex(x)`: the hexadecimal digits of an integer, or of the bytes of any other value.
pub(super) fn hex(arguments: &[ArrayRef]) -> Result<ArrayRef> {
    let digits: StringArray = match arguments[0].data_type().is_numeric() {
        true => integers(&arguments[0])?.iter().map(|number| Some(format!("{:X}", number?))).collect(),
        false => bytes(&arguments[0])?.iter().map(|value| value.map(hex::encode_upper)).collect(),
    };
    Ok(Arc::new(digits))
}

pub(super) fn md5(arguments: &[ArrayRef]) -> Result<ArrayRef> {
    let digest = |value: &[u8]| hex::encode(<Md5 as md5::Digest>::digest(value));
    Ok(Arc::new(bytes(&arguments[0])?.iter().map(|value| value.map(digest)).collect::<StringArray>()))
}

/// `sha2(x, bits)`: `bits` is the digest's length, and 0 means 256. Any unsupported length gives null.
pub(super) fn sha2(arguments: &[ArrayRef]) -> Result<ArrayRef> {
    let digest = |(value, bits): (Option<&[u8]>, Option<i64>)| match bits? {
        224 => Some(hex::encode(Sha224::digest(value?))),
        0 | 256 => Some(hex::encode(Sha256::digest(value?))),
        384 => Some(hex::encode(Sha384::digest(value?))),
        512 => Some(hex::encode(Sha512::digest(value?))),
        _ => None,
    };
    Ok(Arc::new(bytes(&arguments[0])?.iter().zip(&integers(&arguments[1])?).map(digest).collect::<StringArray>()))
}

fn bytes(values: &ArrayRef) -> Result<BinaryArray> {
    match values.data_type().is_binary() {
        true => Ok(cast(values, &DataType::Binary)?.as_binary::<i32>().clone()),
        false => Ok(texts(values)?.into()),
    }
}
