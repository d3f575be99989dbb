//! Makes equal messages give equal bytes.
//!
//! prost encodes a `HashMap` in its random order. So a message with a map derives its code from a
//! stand-in for prost that sorts the entries. The stand-in is generated with the message.

/// The name of the stand-in.
pub(crate) const MODULE: &str = "balsa_sorted";
const STAND_IN: &str = include_str!("map_fields/sorted.rs.in");
pub(crate) const PROST_PATH: &str = r#"#[prost(prost_path = "::balsa_sdk::prost")]"#;
/// Spaces for each level of nested modules.
const INDENT: usize = 4;

/// Changes the generated code of a package, if it has maps.
pub(crate) fn sort_in(code: String) -> String {
    let mut lines: Vec<String> = code.lines().map(String::from).collect();
    let mut attribute = None;
    let mut has_maps = false;
    for (number, line) in code.lines().enumerate() {
        let text = line.trim_start();
        if text == PROST_PATH {
            attribute = Some((number, line.len() - text.len()));
        }
        // A long attribute has a line for each argument.
        let is_map = text.trim_start_matches("#[prost(").starts_with("map = ");
        if let Some((number, indent)) = attribute.take_if(|_| is_map) {
            let path = "super::".repeat(indent / INDENT) + MODULE;
            lines[number] = lines[number].replace("::balsa_sdk::prost", &path);
            has_maps = true;
        }
    }
    if !has_maps {
        return code;
    }
    lines.push(STAND_IN.into());
    lines.join("\n")
}
