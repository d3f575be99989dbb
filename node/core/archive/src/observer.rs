//! Who is told how far reading has come.

/// A stage of long work, with its total.
#[derive(Debug, Clone, Copy)]
pub enum Work {
    /// In bytes.
    ReadBackup(Option<u64>),
    /// Checking a state and compiling its modules, which cannot be counted.
    Install,
    /// In entries.
    ReadLog(u64),
    /// In entries.
    Replay(u64),
    /// In bytes that are written.
    Export,
}

pub trait Observer {
    /// It ends the stage before it.
    fn begin(&mut self, _work: Work) {}
    fn advance(&mut self, _count: usize) {}
    /// A line for the operator.
    fn note(&mut self, _text: &str) {}
}

/// Tells nobody.
#[derive(Debug)]
pub struct Silent;

impl Observer for Silent {}
