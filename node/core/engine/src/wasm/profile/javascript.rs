//! Reads the frames of QuickJS from the memory of a module in TypeScript.

use std::collections::BTreeMap;

use serde_json::Value;

use super::FRAMES_MAX;

const NAME_LETTERS_MAX: usize = 200;

/// The section `balsa.frames`, which sdk/typescript/module/build writes.
pub(in crate::wasm) struct Frames {
    /// As `JS_GetFrameLayout` in sdk/typescript/runtime/quickjs.patch gives it.
    layout: [u32; 14],
    /// The place in the sources from each line and column of the bundle on. Empty for the SDK.
    places: BTreeMap<(usize, usize), String>,
}

impl Frames {
    pub(super) fn parse(section: &[u8]) -> Option<Self> {
        let json: Value = serde_json::from_slice(section).ok()?;
        let mut places = BTreeMap::new();
        for row in json["rows"].as_str()?.as_bytes().chunks_exact(16) {
            let row = str::from_utf8(row).ok()?;
            let number = |at: usize| usize::from_str_radix(row.get(at * 4..at * 4 + 4)?, 36).ok();
            let file = json["files"][number(2)?].as_str()?;
            let place = match number(3)? {
                0 => file.into(),
                line => format!("{file}:{line}"),
            };
            places.insert((number(0)?, number(1)?), place);
        }
        Some(Self { layout: serde_json::from_value(json["layout"].clone()).ok()?, places })
    }

    pub(super) fn stack(&self, memory: &[u8]) -> Vec<String> {
        let [innermost, previous, ..] = self.layout;
        let first = word(memory, 0, innermost);
        let frames = std::iter::successors(first, |frame| word(memory, *frame, previous));
        let frames = frames.take_while(|frame| *frame != 0).take(FRAMES_MAX);
        let mut stack: Vec<_> = frames.filter_map(|frame| self.name(memory, frame)).collect();
        stack.reverse();
        stack
    }

    /// `None` for a function of the SDK or of QuickJS.
    fn name(&self, memory: &[u8], frame: usize) -> Option<String> {
        let [_, _, function, class, plain, generator, code, line, column, ..] = self.layout;
        let function = word(memory, frame, function)?;
        if ![plain, generator].contains(&(word(memory, function, class)? as u32 & 0xffff)) {
            return None;
        }
        let code = word(memory, function, code)?;
        let position = (word(memory, code, line)?, word(memory, code, column)?);
        let (_, place) = self.places.range(..=position).next_back()?;
        if place.is_empty() {
            return None;
        }
        let name = self.own_name(memory, function).filter(|name| !name.is_empty());
        Some(format!("{} ({place})", name.as_deref().unwrap_or("<anonymous>")))
    }

    /// The property `name`. The bytecode of methods and arrow functions has none.
    fn own_name(&self, memory: &[u8], function: usize) -> Option<String> {
        let [.., properties, name, tag, of_string, _] = self.layout;
        let properties = word(memory, function, properties)?;
        word(memory, properties, tag).filter(|tag| *tag == of_string as usize)?;
        self.text(memory, word(memory, properties, name)?)
    }

    /// Its first word has its length, and in the top bit whether it is UTF-16 instead of Latin-1.
    fn text(&self, memory: &[u8], string: usize) -> Option<String> {
        let [.., letters] = self.layout;
        let header = word(memory, string, 0)?;
        let letters = memory.get(string + letters as usize..)?.chunks_exact(1 + (header >> 31));
        let letters = letters.take((header & 0x7fff_ffff).min(NAME_LETTERS_MAX));
        let units = letters.map(|it| u16::from_le_bytes([it[0], it.get(1).copied().unwrap_or(0)]));
        Some(String::from_utf16_lossy(&units.collect::<Vec<_>>()))
    }
}

fn word(memory: &[u8], base: usize, offset: u32) -> Option<usize> {
    Some(u32::from_le_bytes(*memory.get(base + offset as usize..)?.first_chunk()?) as usize)
}
