//! `--log-rotation-config-json`, parsed as Go does: keys in any case, unknown keys ignored, `null` for the default.

use serde_json::{Map, Value};

const MIB: u64 = 1 << 20;
const DEFAULT_SIZE_MIB: u64 = 100;

/// When a log file is full, and how long old ones are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rotation {
    /// Size of a full file in MiB; 0 means 100.
    pub size_max_mib: u64,
    /// Age in days at which an old file is removed; 0 means never.
    pub days_max: u64,
    /// Number of old files to keep; 0 means all.
    pub files_max: usize,
    /// Names of old files contain local time instead of UTC.
    pub local_time: bool,
    /// Old files are compressed with gzip.
    pub compress: bool,
}

/// The texts begin like etcd's; the part from Go's JSON library differs.
#[derive(Debug, thiserror::Error)]
pub enum RotationError {
    #[error("improperly formatted log rotation config: {0}")]
    Syntax(serde_json::Error),
    #[error("invalid log rotation config: expected an object, found {found}")]
    NotAnObject { found: String },
    #[error("invalid log rotation config: {key}: expected {expected}, found {found}")]
    Value {
        key: String,
        expected: &'static str,
        found: String,
    },
}

impl Rotation {
    pub fn parse(json: &str) -> Result<Self, RotationError> {
        Self::parse_with_unknown_keys(json).map(|(config, _)| config)
    }

    /// Also returns the keys that have no effect.
    pub fn parse_with_unknown_keys(json: &str) -> Result<(Self, Vec<String>), RotationError> {
        let value = serde_json::from_str(json).map_err(RotationError::Syntax)?;
        let keys = match value {
            Value::Object(keys) => keys,
            Value::Null => Map::new(),
            other => return Err(RotationError::NotAnObject { found: kind(&other) }),
        };
        let mut config = Self::default();
        let mut unknown = Vec::new();
        for (key, value) in keys {
            if value.is_null() {
                continue;
            }
            let wrong = |expected| RotationError::Value {
                key: key.clone(),
                expected,
                found: kind(&value),
            };
            let number = || value.as_i64().ok_or_else(|| wrong("an integer"));
            let switch = || value.as_bool().ok_or_else(|| wrong("true or false"));
            match key.to_ascii_lowercase().as_str() {
                // etcd accepts a negative size and then loses every line.
                "maxsize" => {
                    config.size_max_mib = u64::try_from(number()?).map_err(|_| wrong("a size of 0 or more"))?
                }
                // A negative number means no limit, like zero.
                "maxage" => config.days_max = u64::try_from(number()?).unwrap_or(0),
                "maxbackups" => config.files_max = usize::try_from(number()?).unwrap_or(0),
                "localtime" => config.local_time = switch()?,
                "compress" => config.compress = switch()?,
                _ => unknown.push(key.clone()),
            }
        }
        Ok((config, unknown))
    }

    pub(super) fn bytes_max(&self) -> u64 {
        match self.size_max_mib {
            0 => DEFAULT_SIZE_MIB * MIB,
            size => size.saturating_mul(MIB),
        }
    }
}

fn kind(value: &Value) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Bool(_) => "a boolean".to_owned(),
        Value::Number(number) => format!("the number {number}"),
        Value::String(_) => "a string".to_owned(),
        Value::Array(_) => "a list".to_owned(),
        Value::Object(_) => "an object".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_read_as_go_reads_them() {
        let all = r#"{"MaxSize": 1, "maxage": 2, "maxbackups": 3, "localtime": true, "compress": true, "filename": 5}"#;
        let expected = Rotation {
            size_max_mib: 1,
            days_max: 2,
            files_max: 3,
            local_time: true,
            compress: true,
        };
        assert_eq!(Rotation::parse(all).unwrap(), expected);
        for nothing in [
            "{}",
            "null",
            r#"{"maxsize": null}"#,
            r#"{"maxage": -1, "maxbackups": -1}"#,
        ] {
            assert_eq!(Rotation::parse(nothing).unwrap(), Rotation::default(), "{nothing}");
        }
        assert_eq!(Rotation::default().bytes_max(), 100 << 20);
        for (text, reason) in [
            ("", "improperly formatted log rotation config: "),
            (r#"{"maxsize": 1"#, "improperly formatted log rotation config: "),
            ("[]", "invalid log rotation config: expected an object, found a list"),
            (
                r#"{"maxsize": "1"}"#,
                "invalid log rotation config: maxsize: expected an integer, found a string",
            ),
            (
                r#"{"maxage": 1.5}"#,
                "invalid log rotation config: maxage: expected an integer, found the number 1.5",
            ),
            (
                r#"{"compress": 1}"#,
                "invalid log rotation config: compress: expected true or false, found the number 1",
            ),
            (
                r#"{"maxsize": -1}"#,
                "invalid log rotation config: maxsize: expected a size of 0 or more, found the number -1",
            ),
        ] {
            let error = Rotation::parse(text).unwrap_err().to_string();
            assert!(error.starts_with(reason), "{text}: {error}");
        }
    }
}
