//! Reads files of the log in order. A day has thousands, so a bucket is asked for several at once.

use std::collections::VecDeque;
use std::io::{Cursor, Read};
use std::thread::{self, JoinHandle};

use crate::error::file_error;
use crate::store::Store;
use crate::{Archive, Error, History, Input, LogFile, Name};

/// Files that are fetched before their turn.
const AHEAD: usize = 16;
/// Of each, as it is stored. The rest waits for its turn.
const AHEAD_BYTES: u64 = 1024 * 1024;

type Fetched = Result<Box<dyn Read + Send>, Error>;

#[derive(Debug)]
pub(crate) struct Logs<'a> {
    archive: &'a Archive,
    history: &'a History,
    unread: VecDeque<Name>,
    /// For the first of them.
    fetching: VecDeque<JoinHandle<Fetched>>,
}

impl<'a> Logs<'a> {
    pub(crate) fn new(archive: &'a Archive, history: &'a History, names: Vec<Name>) -> Self {
        Self { archive, history, unread: names.into(), fetching: VecDeque::new() }
    }

    fn fetch_ahead(&mut self) {
        for name in self.unread.iter().take(AHEAD).skip(self.fetching.len()) {
            let (store, key) = (self.archive.store.clone(), self.history.folder.key_of(name));
            // Without a thread, the file is fetched in its turn.
            let Ok(thread) = thread::Builder::new().spawn(move || fetch(&store, &key)) else {
                return;
            };
            self.fetching.push_back(thread);
        }
    }

    fn read(&mut self, name: &Name) -> Result<LogFile, Error> {
        let (Archive { store, keys, .. }, key) = (self.archive, self.history.folder.key_of(name));
        let fetched = match self.fetching.pop_front() {
            Some(thread) => thread.join().expect("it does not panic"),
            None => fetch(store, &key),
        };
        let log = LogFile::read(Input::new(store.show(&key), None, fetched?, keys)?)?;
        self.history.expect_cluster(name, &log.end().cluster_id)?;
        self.history.expect_name(name, &log.name())?;
        Ok(log)
    }
}

impl Iterator for Logs<'_> {
    type Item = (Name, Result<LogFile, Error>);

    fn next(&mut self) -> Option<Self::Item> {
        if self.archive.prefetches {
            self.fetch_ahead();
        }
        self.unread.pop_front().map(|name| (name, self.read(&name)))
    }
}

fn fetch(store: &Store, key: &str) -> Fetched {
    let (mut reader, mut first) = (store.blocking().read(key)?, Vec::new());
    let read = (&mut reader).take(AHEAD_BYTES).read_to_end(&mut first);
    read.map_err(file_error("read", store.show(key)))?;
    Ok(Box::new(Cursor::new(first).chain(reader)))
}

#[cfg(test)]
mod tests {
    use balsa_protocol::admin::{CommittedEntry, LogPosition};
    use balsa_protocol::ids::ClusterId;
    use balsa_protocol::raft::Entry;
    use prost::Message;

    use super::*;
    use crate::Folder;
    use crate::store::Memory;

    #[test]
    fn a_bounded_number_of_files_is_read_ahead_and_errors_wait_for_their_turn() {
        let (memory, folder) = (Memory::default(), Folder::new(1, ClusterId([1; 16])));
        for index in 1..=40 {
            let cluster_id = folder.cluster_id.clone();
            let after = LogPosition { cluster_id, index: index - 1, ..<_>::default() };
            let entry = Entry { index, ..Entry::default() }.encode_to_vec().into();
            // The first is longer than what is fetched ahead.
            let digest = vec![0; if index == 1 { AHEAD_BYTES as usize } else { 8 }].into();
            let mut log = LogFile::new(after);
            log.push(CommittedEntry { entry, digest }).unwrap();
            memory.set(&folder.key_of(&log.name()), Some(log.encode().into()));
        }
        let mut archive = Archive::of(memory.store(), <_>::default()).unwrap();
        archive.prefetches = true;
        let history = &archive.histories[0];
        let mut logs = Logs::new(&archive, history, history.logs.clone());
        logs.next().unwrap().1.unwrap();
        while !logs.fetching.iter().all(JoinHandle::is_finished) {
            thread::yield_now();
        }
        memory.files().keys().for_each(|key| memory.set(key, None));
        for (name, log) in logs {
            match name.last <= AHEAD as u64 {
                true => assert_eq!(log.unwrap().name(), name),
                false => assert!(log.unwrap_err().to_string().contains(&name.to_string())),
            }
        }
    }
}
