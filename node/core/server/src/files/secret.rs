//! Reads files with secrets, as people save them. No error quotes a path or its contents.

use std::fs;
use std::path::Path;

use balsa_protocol::text;

/// Servers accept no header of this size.
const FILE_BYTES_MAX: u64 = 32 * 1024;

/// The only line of a file.
pub(crate) fn line(path: &Path) -> Result<String, String> {
    let [line] = <[String; 1]>::try_from(lines(path)?).map_err(|_| "has more than one line")?;
    Ok(line)
}

/// The lines of a file that are not blank, at least one.
pub(crate) fn lines(path: &Path) -> Result<Vec<String>, String> {
    let unreadable = |error| format!("cannot be read: {error}");
    let file = fs::metadata(path).map_err(unreadable)?;
    if !file.is_file() || file.len() > FILE_BYTES_MAX {
        return Err(format!("is not a file of at most {} KiB", FILE_BYTES_MAX / 1024));
    }
    let text = text::read(path).map_err(unreadable)?;
    // Quotes can also enclose a single line with its end.
    let whole = Some(bare(&text)).filter(|it| !it.contains(['\n', '\r'])).map(|it| vec![it]);
    let lines = whole.unwrap_or_else(|| text.split(['\n', '\r']).map(bare).collect());
    let lines: Vec<_> = lines.into_iter().filter(|it| !it.is_empty()).map(String::from).collect();
    if lines.is_empty() { Err("is empty".into()) } else { Ok(lines) }
}

/// Without the space around it, and the quotes that Windows' `echo` keeps.
fn bare(text: &str) -> &str {
    let text =
        text.trim_matches(|c: char| c.is_whitespace() || "\u{200b}\u{feff}\u{1a}".contains(c));
    let unquoted = |quote| text.strip_prefix(quote)?.strip_suffix(quote);
    unquoted('"').or(unquoted('\'')).unwrap_or(text).trim()
}
