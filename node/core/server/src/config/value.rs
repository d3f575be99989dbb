//! Values of the configuration. All of them may be in quotes, as those of the environment are.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;

use balsa_protocol::ids::unhex;
use balsa_protocol::limits::CONFIG_BYTES_MAX;
use http::Uri;
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use toml::Value;

pub(super) const KIB: u64 = 1024;
pub(super) const MIB: u64 = 1024 * KIB;
pub(super) const GIB: u64 = 1024 * MIB;
pub(super) const TIB: u64 = 1024 * GIB;

const UNITS: [(&str, u64); 5] = [("TiB", TIB), ("GiB", GIB), ("MiB", MIB), ("KiB", KIB), ("B", 1)];

/// The settings of a module, as lines in order of their names.
pub(super) fn settings<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    let line = |(name, value): (String, Value)| {
        let wrong = |why| Err(D::Error::custom(format!("{name:?} in `config` {why}")));
        let text = match value {
            Value::String(text) => text,
            Value::Integer(_) | Value::Float(_) | Value::Boolean(_) => value.to_string(),
            _ => return wrong("must be a string, a number, true or false"),
        };
        match name.contains(char::is_control) || text.contains(char::is_control) {
            true => wrong("has a control character, such as a tab or a line break"),
            false => Ok(format!("{name}\t{text}")),
        }
    };
    let lines = BTreeMap::deserialize(from)?.into_iter().map(line);
    let text = lines.collect::<Result<Vec<_>, _>>()?.join("\n");
    if text.len() > CONFIG_BYTES_MAX {
        return Err(D::Error::custom(format!("`config` has more than {CONFIG_BYTES_MAX} bytes")));
    }
    Ok(text)
}

/// The URL of a module's file. The error does not repeat it, since it may have credentials.
pub(super) fn url<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    let text = String::deserialize(from)?;
    let url: Uri = text.parse().unwrap_or_default();
    let host = url.host().unwrap_or_default();
    // A `/` in a password makes its first part look like a port.
    let has_valid_port =
        url.port().is_some() || url.authority().is_some_and(|it| it.as_str().ends_with(host));
    if matches!(url.scheme_str(), Some("http" | "https")) && !host.is_empty() && has_valid_port {
        return Ok(Some(text));
    }
    Err(D::Error::custom("use a URL with https or http, and percent-encode special characters"))
}

pub(super) fn sha256<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Vec<u8>>, D::Error> {
    let digest = unhex(&String::deserialize(from)?).filter(|digest| digest.len() == 32);
    digest.map(Some).ok_or_else(|| D::Error::custom("use the 64 hex digits that sha256sum prints"))
}

/// A value without the quotes.
fn text<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    Ok(match Value::deserialize(from)? {
        Value::String(text) => text,
        other => other.to_string(),
    })
}

/// A value that its type can parse.
pub(super) fn parsed<'de, T: FromStr<Err: Display>, D>(from: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
{
    text(from)?.parse().map_err(D::Error::custom)
}

/// A whole number from `MIN` to `MAX`.
pub(super) fn number<'de, const MIN: u64, const MAX: u64, T, D>(from: D) -> Result<T, D::Error>
where
    T: TryFrom<u64>,
    D: Deserializer<'de>,
{
    within(MIN, MAX, text(from)?.parse().ok(), |number| number.to_string())
}

/// Bytes from `MIN` to `MAX`: a number, or text such as "64 MiB".
pub(super) fn bytes<'de, const MIN: u64, const MAX: u64, T, D>(from: D) -> Result<T, D::Error>
where
    T: TryFrom<u64>,
    D: Deserializer<'de>,
{
    let bytes = parse_size(&text(from)?).ok_or_else(|| {
        let (min, max) = (size(MIN), size(MAX));
        D::Error::custom(format!("must be {min} to {max}, written like \"1.5 GiB\" or \"64 MB\""))
    })?;
    within(MIN, MAX, Some(bytes), size)
}

fn within<T: TryFrom<u64>, E: Error>(
    min: u64,
    max: u64,
    value: Option<u64>,
    show: fn(u64) -> String,
) -> Result<T, E> {
    let valid = value.filter(|value| (min..=max).contains(value));
    let valid = valid.and_then(|value| T::try_from(value).ok());
    valid.ok_or_else(|| E::custom(format!("must be {} to {}", show(min), show(max))))
}

/// `bytes` in the largest unit that divides it.
fn size(bytes: u64) -> String {
    let (unit, size) = UNITS
        .into_iter()
        .find(|(_, size)| bytes >= *size && bytes.is_multiple_of(*size))
        .unwrap_or(("B", 1));
    format!("{} {unit}", bytes / size)
}

/// `64 MiB` and `64Mi` are powers of 1024. `64 MB` and `64M` are powers of 1000, as in Kubernetes.
fn parse_size(text: &str) -> Option<u64> {
    let text = text.trim().to_ascii_uppercase();
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = &text[number.len()..];
    let unit = unit.strip_suffix('B').unwrap_or(unit);
    let (prefix, base) = match unit.strip_suffix('I').filter(|prefix| !prefix.is_empty()) {
        Some(prefix) => (prefix, 1024_u128),
        None => (unit, 1000),
    };
    let power = ["", "K", "M", "G", "T"].into_iter().position(|known| known == prefix)?;
    let number = number.trim_end();
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits = u128::from(format!("{whole}{fraction}").parse::<u64>().ok()?);
    let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    // There are no parts of a byte, so a unit is missing.
    let lacks_unit = power == 0 && !digits.is_multiple_of(divisor);
    (digits * base.pow(power as u32) / divisor).try_into().ok().filter(|_| !lacks_unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_as_people_write_them() {
        for (texts, bytes) in [
            (&["64 MiB", " 64MiB ", "64Mi", "64 mib", "64\u{a0}MiB", "67108864"][..], 64 * MIB),
            (&["64 MB", "64mb", "64M", "64000 kB", "0.064 GB", "64000000.0"], 64_000_000),
            (&["1.5 GiB", "1.50Gi", "1536 MiB"], 3 * GIB / 2),
            (&["0.1 KiB", "102 B", "+102"], 102),
        ] {
            for text in texts {
                assert_eq!(parse_size(text), Some(bytes), "{text}");
            }
        }
        for text in
            ["", "MiB", "1.5", "1,5 GiB", "1.2.3 GB", "-1 MB", "1 iB", "1 XB", "99999999 TB"]
        {
            assert_eq!(parse_size(text), None, "{text}");
        }
    }
}
