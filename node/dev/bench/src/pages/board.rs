//! A board with the newest notes, which are cut from a text.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use prost::Message;

const NOTES: usize = 50;
const NOTE_LETTERS: usize = 200;
const AUTHORS: usize = 7;

#[derive(Clone, Message)]
struct Note {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(string, tag = "2")]
    author: String,
    #[prost(string, tag = "3")]
    text: String,
}

pub(super) struct Board(Vec<String>);

impl Board {
    /// Takes the prose of a text in Markdown: no code, tables or lines with links.
    pub(super) fn read(path: &Path) -> Result<Self> {
        let text = std::fs::read_to_string(path).with_context(|| format!("{}", path.display()))?;
        let lines = text.split("```").step_by(2).flat_map(str::lines);
        let prose = lines.filter(|line| !line.contains(['|', '#', '[', '`']));
        let letters: Vec<char> =
            Vec::from_iter(prose.flat_map(str::split_whitespace)).join(" ").chars().collect();
        let notes: Vec<_> = letters.chunks_exact(NOTE_LETTERS).map(String::from_iter).collect();
        ensure!(notes.len() > NOTES, "{} has too little prose for a board", path.display());
        Ok(Self(notes))
    }

    /// The encoded notes, after so many were added. No two have the same text.
    pub(super) fn after(&self, added: usize) -> Vec<u8> {
        let mut bytes = Vec::new();
        for id in (added..added + NOTES).rev() {
            let (author, text) =
                (format!("jwt:user-{}", id % AUTHORS), self.0[id % self.0.len()].clone());
            prost::encoding::message::encode(1, &Note { id: id as u64, author, text }, &mut bytes);
        }
        bytes
    }
}
