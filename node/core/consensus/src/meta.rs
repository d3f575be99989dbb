//! The identity of a data directory: `node.meta`.
//!
//! It is written and synced before anything else when the directory is first used. Votes and
//! entries are counted by its node id, so it belongs to the log next to it. A copy on a second
//! volume, or the same id with an empty log, can cause a split brain.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use balsa_protocol::ids::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};

use crate::log_store::{RECEIPT, Skipped};

/// The name of the file.
pub const FILE: &str = "node.meta";
/// The file that a process locks. Its length is the mark of a running node ([`crate::origin`]).
pub(crate) const LOCK: &str = "lock";
/// The directory of an unfinished `balsa restore`, in a data directory without `node.meta`.
pub const RESTORING: &str = "restore.tmp";
/// The file with the TLS modes in force, in a data directory.
pub const TLS_MODES: &str = "tls-modes";
/// The file with which `balsa begin-anew` lets a node begin an empty cluster over an archive.
pub const BEGIN_ANEW: &str = "begin-anew";
/// The file that tells an archive's writer from its copies.
pub const HOME: &str = "home";
/// Begins the text of [`MemberState::Removed`] if the leader has removed the node. Other texts are
/// those of copies.
pub const REMOVED: &str = "was removed from its cluster";
/// The version of all formats in the data directory.
const VERSION: u32 = 3;
/// The version without checksums in `node.meta` and the state, which is converted in place.
const VERSION_WITHOUT_CHECKSUMS: u32 = 2;
/// Begins the first line, which has the CRC-32C of all others. It is a comment because version 2
/// reports an unknown key as damage, before it looks at the version.
const CHECKSUM: &str = "# checksum ";

/// Whether this node is a member of its cluster. A fenced node ([`balsa_engine::storage::Fence`])
/// still is.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberState {
    /// It is new, or a cluster is being bootstrapped.
    #[default]
    New,
    /// It joins an existing cluster, and never bootstraps one.
    Joining,
    /// It was in a committed membership.
    Member,
    /// It was removed for good. The text continues a sentence that begins with "this node".
    Removed(String),
}

impl MemberState {
    /// Why this node was removed, if it was.
    pub fn retired(&self) -> Option<&str> {
        match self {
            Self::Removed(why) => Some(why),
            _ => None,
        }
    }
}

/// The contents of `node.meta`. The directory is locked while this exists.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Meta {
    version: u32,
    /// The last name of the node; only informative.
    pub name: String,
    /// Random; never changes.
    pub node_id: NodeId,
    /// `None` until the node adopts or joins a cluster.
    pub cluster_id: Option<ClusterId>,
    /// Whether it is a member.
    #[serde(default, rename = "standing")]
    pub member_state: MemberState,
    /// Entries of the log that are skipped.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<Skipped>,
    #[serde(skip)]
    dir: PathBuf,
    #[serde(skip)]
    lock: Option<File>,
}

/// What `node.meta` has in every version.
#[derive(Deserialize)]
struct Versioned {
    version: u32,
}

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An error of the file system.
    #[error("cannot {what} {}: {source}", .path.display())]
    Io {
        /// The failed action.
        what: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The file is not as balsa wrote it.
    #[error(
        "{} is damaged: {why}. Restore this file from a copy of this volume. If there is none and \
         the other members have a leader, empty the data directory and start the node, which joins \
         again (docs/operating/recovery.md, A lost node). Otherwise move the directory elsewhere, \
         and restore a backup",
        .path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// It was written by a version with other formats.
    #[error(
        "the data directory {} was written by a version of balsa with other formats. Make a backup \
         with that version, and restore it with this one \
         (docs/operating/recovery.md, Restoring a backup)",
        .0.display()
    )]
    OtherFormats(PathBuf),
    /// There is an identity, but no log.
    #[error(
        "the data directory {} belongs to a cluster, and its log (log/) is missing. Restore the \
         log. If it is lost and the other members have a leader, empty the data directory and \
         start the node, which joins again (docs/operating/recovery.md, A lost node). Otherwise \
         move the directory elsewhere, and restore a backup",
        .0.display()
    )]
    LostLog(PathBuf),
    /// A restore was interrupted.
    #[error(
        "a restore into {} was not finished; run `balsa restore` once more, or empty the directory",
        .0.display()
    )]
    Unfinished(PathBuf),
    /// Another process uses it.
    #[error(
        "the data directory {} is in use by another balsa process; stop that node first, or give \
         each node a directory of its own", .0.display()
    )]
    InUse(PathBuf),
}

/// Whether the node in `dir` belongs to a cluster. True if `node.meta` cannot be read; opening the
/// directory reports why.
pub fn has_cluster(dir: &Path) -> bool {
    match fs::read(dir.join(FILE)) {
        Ok(bytes) => Meta::parse(dir, &bytes).map_or(true, |meta| meta.cluster_id.is_some()),
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

/// Whether a node has run in `dir`, and has never found a cluster. It has no data.
pub fn is_blank(dir: &Path) -> bool {
    dir.join(FILE).exists() && !has_cluster(dir)
}

/// The ids of the node in `dir`, if it is in a cluster, was not removed, and its file is whole.
pub(crate) fn ids(dir: &Path) -> Option<(ClusterId, NodeId)> {
    let meta = Meta::parse(dir, &fs::read(dir.join(FILE)).ok()?).ok()?;
    meta.member_state.retired().is_none().then_some((meta.cluster_id?, meta.node_id))
}

/// The ids that the node in `dir` had, if its leader has removed it.
pub(crate) fn ids_before_removal(dir: &Path) -> Option<(ClusterId, NodeId)> {
    let meta = Meta::parse(dir, &fs::read(dir.join(FILE)).ok()?).ok()?;
    meta.member_state.retired()?.starts_with(REMOVED).then_some((meta.cluster_id?, meta.node_id))
}

impl Meta {
    /// Creates an identity for `dir`, without writing it.
    pub fn new(dir: &Path, name: &str) -> Self {
        Self {
            version: VERSION,
            name: name.into(),
            node_id: NodeId::random(),
            cluster_id: None,
            member_state: MemberState::New,
            skipped: Vec::new(),
            dir: dir.into(),
            lock: None,
        }
    }

    /// Locks and opens `dir`. Creates the directory and an identity if they do not exist.
    pub fn open(dir: &Path, name: &str) -> Result<Self, Error> {
        fs::create_dir_all(dir).map_err(io_error("create", dir))?;
        let lock = lock(dir)?;
        let path = dir.join(FILE);
        let mut meta = match fs::read(&path) {
            Ok(bytes) => Self::read(dir, &bytes)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Self::begin(dir, name)?,
            Err(source) => return Err(Error::Io { what: "read", path, source }),
        };
        meta.lock = Some(lock);
        if meta.name != name {
            let was = std::mem::replace(&mut meta.name, name.into());
            tracing::warn!(was, now = name, "this data directory was last used under another name");
            meta.store()?;
        }
        Ok(meta)
    }

    fn begin(dir: &Path, name: &str) -> Result<Self, Error> {
        if dir.join(RESTORING).exists() {
            return Err(Error::Unfinished(dir.into()));
        }
        if has_log(dir) {
            // With a new id, the node could vote twice.
            let why = "it is missing, but there is a log beside it".into();
            return Err(Error::Damaged { path: dir.join(FILE), why });
        }
        sync_parents(dir)?;
        let meta = Self::new(dir, name);
        meta.store()?;
        Ok(meta)
    }

    /// Verifies and decodes the file, of any version.
    fn parse(dir: &Path, bytes: &[u8]) -> Result<Self, Error> {
        let damaged = |why: &str| Error::Damaged { path: dir.join(FILE), why: why.into() };
        let text = str::from_utf8(bytes).map_err(|_| damaged("it is not text"))?;
        if text.is_empty() {
            return Err(damaged("it is empty"));
        }
        let has_checksum = text.starts_with(CHECKSUM);
        if has_checksum && text.split_once('\n').is_none_or(|(_, rest)| seal(rest) != text) {
            return Err(damaged("its checksum is wrong"));
        }
        let decode = |error: toml::de::Error| damaged(error.message());
        // Later versions may have other keys.
        let Versioned { version } = toml::from_str(text).map_err(decode)?;
        if version >= VERSION && !has_checksum {
            return Err(damaged("its first line, the checksum, is missing"));
        }
        if version > VERSION {
            return Err(Error::OtherFormats(dir.into()));
        }
        toml::from_str(text).map_err(decode)
    }

    fn read(dir: &Path, bytes: &[u8]) -> Result<Self, Error> {
        let meta = Self::parse(dir, bytes)?;
        if meta.version < VERSION_WITHOUT_CHECKSUMS {
            return Err(Error::OtherFormats(dir.into()));
        }
        // From now on, the node may have voted or stored entries.
        if meta.cluster_id.is_some() && !has_log(dir) {
            return Err(Error::LostLog(dir.into()));
        }
        // Left by a restore that was killed at its end.
        let _ = fs::remove_dir_all(dir.join(RESTORING));
        Ok(Self { dir: dir.into(), ..meta })
    }

    /// Reads the file in `dir` for a copy of the log and the state, without locking or changing
    /// anything. The result needs no conversion, and must not be stored.
    pub(crate) fn for_copy(dir: &Path) -> Result<Self, Error> {
        let path = dir.join(FILE);
        let meta = Self::parse(dir, &fs::read(&path).map_err(io_error("read", &path))?)?;
        if meta.version < VERSION_WITHOUT_CHECKSUMS {
            return Err(Error::OtherFormats(dir.into()));
        }
        Ok(Self { version: VERSION, ..meta })
    }

    /// What is wrong with the file in `dir`, if its content is damaged.
    pub fn damage(dir: &Path) -> Option<Error> {
        Self::parse(dir, &fs::read(dir.join(FILE)).ok()?).err()
    }

    /// Whether opening `dir` would convert it, after which its release could not open it again.
    pub(crate) fn needs_conversion(dir: &Path) -> bool {
        let Ok(bytes) = fs::read(dir.join(FILE)) else { return false };
        Self::parse(dir, &bytes).is_ok_and(|meta| meta.version != VERSION)
    }

    /// Durably marks the directory as one of this version, which older ones refuse. This must
    /// precede opening the state, which converts it.
    pub fn raise_version(&mut self) -> Result<(), Error> {
        match self.version {
            VERSION => Ok(()),
            _ => self.set(|meta| &mut meta.version, VERSION),
        }
    }

    /// Durably sets the cluster id. It can only change while the node is new, since the bootstrap
    /// of a cluster may fail.
    pub fn adopt(&mut self, id: ClusterId) -> Result<(), Error> {
        let may =
            self.member_state == MemberState::New || self.cluster_id.is_none_or(|own| own == id);
        assert!(may, "a data directory never changes its cluster");
        self.set(|meta| &mut meta.cluster_id, Some(id))
    }

    /// Durably sets whether the node is a member.
    pub fn set_member_state(&mut self, member_state: MemberState) -> Result<(), Error> {
        if self.member_state == member_state {
            return Ok(());
        }
        self.set(|meta| &mut meta.member_state, member_state)
    }

    /// Changes a field only if that can be stored. Otherwise a second attempt would find it done.
    fn set<T>(&mut self, field: fn(&mut Self) -> &mut T, value: T) -> Result<(), Error> {
        let before = std::mem::replace(field(self), value);
        self.store().inspect_err(|_| *field(self) = before)
    }

    /// Durably makes the node a member of a new cluster ([`crate::offline::recover`]).
    pub fn move_to(&mut self, id: ClusterId) -> Result<(), Error> {
        self.cluster_id = Some(id);
        self.member_state = MemberState::Member;
        self.store()
    }

    /// Durably skips an entry and changes the cluster id. The new id depends on the old one and on
    /// the skipped entries, but not on their order. So only nodes with the same decisions
    /// communicate.
    pub fn skip(&mut self, skipped: Skipped, cluster: ClusterId) -> Result<ClusterId, Error> {
        let mut id = cluster.0;
        id.iter_mut().zip(skipped.hash.0).for_each(|(byte, more)| *byte ^= more);
        self.cluster_id = Some(ClusterId(id));
        self.skipped.push(skipped);
        self.store()?;
        Ok(ClusterId(id))
    }

    /// Durably replaces the file. After a crash it has either the old or the new content.
    pub fn store(&self) -> Result<(), Error> {
        let text = toml::to_string(self).expect("text and numbers are valid TOML");
        replace(&self.dir, FILE, &seal(&text))
    }
}

/// `text` after a line with its checksum.
pub(crate) fn seal(text: &str) -> String {
    format!("{CHECKSUM}{:08x}\n{text}", crc32c::crc32c(text.as_bytes()))
}

/// Durably replaces the small file `name` in `dir`.
pub fn replace(dir: &Path, name: &str, text: &str) -> Result<(), Error> {
    let (path, new) = (dir.join(name), dir.join(format!("{name}.new")));
    let mut file = File::create(&new).map_err(io_error("create", &new))?;
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    written.map_err(io_error("write", &new))?;
    fs::rename(&new, &path).map_err(io_error("replace", &path))?;
    sync_dir(dir)
}

/// Whether `dir` has a log with a segment, or with the receipt for one.
pub(crate) fn has_log(dir: &Path) -> bool {
    let files = fs::read_dir(dir.join("log")).into_iter().flatten().flatten();
    let is_segment = |path: &Path| path.extension().is_some_and(|end| end == "log");
    files.map(|file| file.path()).any(|path| is_segment(&path) || path.ends_with(RECEIPT))
}

/// Locks `dir` until the returned file is closed.
pub fn lock(dir: &Path) -> Result<File, Error> {
    let (file, path) = (open_lock(dir)?, dir.join(LOCK));
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(fs::TryLockError::WouldBlock) => Err(Error::InUse(dir.into())),
        Err(fs::TryLockError::Error(source)) => Err(Error::Io { what: "lock", path, source }),
    }
}

/// Opens or creates the file [`LOCK`], and leaves its length as it is.
pub(crate) fn open_lock(dir: &Path) -> Result<File, Error> {
    let path = dir.join(LOCK);
    let opened = File::options().write(true).create(true).truncate(false).open(&path);
    opened.map_err(io_error("create", &path))
}

/// Makes changes of file names in `dir` durable.
pub fn sync_dir(dir: &Path) -> Result<(), Error> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(io_error("sync", dir))
}

/// Makes the name of a new data directory durable, and the names of all directories above it.
/// Otherwise a power cut could take it away, with everything that was synced inside.
pub(crate) fn sync_parents(dir: &Path) -> Result<(), Error> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
    let dir = fs::canonicalize(dir).map_err(io_error("find", dir))?;
    dir.ancestors().skip(1).try_for_each(|parent| match sync_dir(parent) {
        // Such as the root of a container. No node has created anything there.
        Err(Error::Io { source, .. })
            if matches!(
                source.kind(),
                InvalidInput | PermissionDenied | ReadOnlyFilesystem | Unsupported
            ) =>
        {
            Ok(())
        }
        synced => synced,
    })
}

/// Makes an error that names the action and the path.
pub fn io_error(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    let path = path.to_owned();
    move |source| Error::Io { what, path, source }
}

#[cfg(test)]
mod tests {
    use balsa_protocol::ids::EntryHash;

    use super::*;

    #[test]
    fn what_cannot_be_stored_is_not_remembered() {
        let dir = tempfile::tempdir().unwrap();
        let mut meta = Meta::open(dir.path(), "balsa-0").unwrap();
        fs::create_dir(dir.path().join("node.meta.new")).unwrap();
        assert!(meta.adopt(ClusterId::random()).is_err());
        assert!(meta.set_member_state(MemberState::Member).is_err());
        assert_eq!((meta.cluster_id, meta.member_state), (None, MemberState::New));
    }

    #[test]
    fn an_identity_is_created_once() {
        let dir = tempfile::tempdir().unwrap();
        let first = Meta::open(dir.path(), "balsa-0").unwrap();
        let id = first.node_id;
        drop(first);
        assert_eq!(Meta::open(dir.path(), "balsa-0").unwrap().node_id, id);
    }

    fn give_log(dir: &Path) {
        fs::create_dir(dir.join("log")).unwrap();
        fs::write(dir.join("log/0000000001.log"), "x").unwrap();
    }

    #[test]
    fn the_cluster_id_can_only_change_while_the_node_is_new() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Meta::open(dir.path(), "balsa-0").unwrap();
        let (first, second) = (ClusterId::random(), ClusterId::random());
        open().adopt(first).unwrap();
        give_log(dir.path());
        assert_eq!(open().cluster_id, Some(first));
        open().adopt(second).unwrap();
        assert_eq!(open().cluster_id, Some(second));
        open().set_member_state(MemberState::Member).unwrap();
        open().adopt(second).unwrap();
        let other = std::panic::catch_unwind(|| open().adopt(first));
        assert!(other.is_err() && open().cluster_id == Some(second));
    }

    #[test]
    fn a_node_of_a_cluster_without_its_log_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Meta::open(dir.path(), "balsa-0");
        open().unwrap();
        open().unwrap().adopt(ClusterId::random()).unwrap();
        assert!(matches!(open(), Err(Error::LostLog(_))));
        give_log(dir.path());
        let segment = dir.path().join("log/0000000001.log");
        fs::rename(&segment, dir.path().join("log/log.meta")).unwrap();
        assert!(matches!(open(), Err(Error::LostLog(_))), "it has no segments");
        fs::rename(dir.path().join("log/log.meta"), &segment).unwrap();
        open().unwrap();
    }

    #[test]
    fn the_member_state_is_stored_with_its_reason() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Meta::open(dir.path(), "balsa-0").unwrap();
        assert_eq!(open().member_state, MemberState::New);
        for state in [
            MemberState::Joining,
            MemberState::Member,
            MemberState::Removed("was \"removed\"\nat 7".into()),
        ] {
            open().set_member_state(state.clone()).unwrap();
            assert_eq!(open().member_state, state);
        }
    }

    #[test]
    fn a_removed_node_becomes_a_member_of_a_new_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Meta::open(dir.path(), "balsa-0").unwrap();
        let (old, new) = (ClusterId::random(), ClusterId::random());
        open().adopt(old).unwrap();
        give_log(dir.path());
        let id = open().node_id;
        open().set_member_state(MemberState::Removed("was removed".into())).unwrap();
        assert!(open().member_state.retired().is_some());
        open().move_to(new).unwrap();
        let moved = open();
        assert_eq!(
            (moved.node_id, moved.cluster_id, &moved.member_state),
            (id, Some(new), &MemberState::Member)
        );
    }

    #[test]
    fn nodes_that_skip_the_same_entries_have_the_same_cluster_id() {
        let old = ClusterId::random();
        let entry = |index: u64| Skipped { index, hash: EntryHash([index as u8; 32]) };
        let after = |entries: &[u64]| {
            let dir = tempfile::tempdir().unwrap();
            Meta::open(dir.path(), "balsa-0").unwrap().adopt(old).unwrap();
            give_log(dir.path());
            for index in entries {
                let mut meta = Meta::open(dir.path(), "balsa-0").unwrap();
                let cluster = meta.cluster_id.unwrap();
                meta.skip(entry(*index), cluster).unwrap();
            }
            let meta = Meta::open(dir.path(), "balsa-0").unwrap();
            assert_eq!(meta.skipped, entries.iter().map(|index| entry(*index)).collect::<Vec<_>>());
            meta.cluster_id.unwrap()
        };
        assert_eq!(after(&[7, 9]), after(&[9, 7]));
        assert_eq!(after(&[]), old);
        assert!(after(&[7]) != old && after(&[7]) != after(&[9]) && after(&[7]) != after(&[7, 9]));
    }

    #[test]
    fn a_directory_is_locked() {
        let dir = tempfile::tempdir().unwrap();
        let _held = Meta::open(dir.path(), "balsa-0").unwrap();
        assert!(matches!(Meta::open(dir.path(), "balsa-0"), Err(Error::InUse(_))));
    }

    #[test]
    fn a_damaged_identity_is_rejected_and_kept() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(FILE), "version = 1\nname = 3").unwrap();
        assert!(matches!(Meta::open(dir.path(), "balsa-0"), Err(Error::Damaged { .. })));
        assert_eq!(fs::read_to_string(dir.path().join(FILE)).unwrap(), "version = 1\nname = 3");
    }

    #[test]
    fn the_error_for_a_directory_of_an_older_version_says_how_to_upgrade() {
        let dir = tempfile::tempdir().unwrap();
        let text = "version = 1\nname = \"balsa-0\"\nnode_id = \"c7419cd70bfa362e\"\n";
        fs::write(dir.path().join(FILE), text).unwrap();
        let error = Meta::open(dir.path(), "balsa-0").unwrap_err().to_string();
        assert!(error.contains("Make a backup with that version, and restore it"), "{error}");
        assert_eq!(fs::read_to_string(dir.path().join(FILE)).unwrap(), text);
    }

    #[test]
    fn every_flipped_bit_and_every_lost_end_is_damage() {
        let dir = tempfile::tempdir().unwrap();
        let mut meta = Meta::open(dir.path(), "balsa-0").unwrap();
        meta.skip(Skipped { index: 7, hash: EntryHash([7; 32]) }, ClusterId::random()).unwrap();
        let whole = fs::read(dir.path().join(FILE)).unwrap();
        assert_eq!(Meta::parse(dir.path(), &whole).unwrap().node_id, meta.node_id);
        let flipped = (0..8 * whole.len()).map(|bit| {
            let mut bytes = whole.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            bytes
        });
        for bytes in flipped.chain((0..whole.len()).map(|end| whole[..end].to_vec())) {
            let parsed = Meta::parse(dir.path(), &bytes);
            let text = String::from_utf8_lossy(&bytes);
            assert!(matches!(parsed, Err(Error::Damaged { .. })), "{text}: {parsed:?}");
        }
    }

    #[test]
    fn a_directory_of_version_2_opens_and_is_raised_without_new_keys() {
        let dir = tempfile::tempdir().unwrap();
        let keys = "name = \"balsa-0\"\nnode_id = \"c7419cd70bfa362e\"\nstanding = \"new\"\n";
        let (old, text) = (format!("version = 2\n{keys}"), || dir.path().join(FILE));
        fs::write(text(), &old).unwrap();
        let mut meta = Meta::open(dir.path(), "balsa-0").unwrap();
        assert_eq!(fs::read_to_string(text()).unwrap(), old);
        meta.raise_version().unwrap();
        assert_eq!(fs::read_to_string(text()).unwrap(), seal(&format!("version = 3\n{keys}")));
    }

    #[test]
    fn a_later_version_is_not_taken_for_damage() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(FILE), seal("version = 4\nmore = true\n")).unwrap();
        assert!(matches!(Meta::open(dir.path(), "balsa-0"), Err(Error::OtherFormats(_))));
    }

    #[test]
    fn an_unfinished_restore_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join(RESTORING)).unwrap();
        assert!(matches!(Meta::open(dir.path(), "balsa-0"), Err(Error::Unfinished(_))));
        let restored = Meta::new(dir.path(), "balsa-0");
        restored.store().unwrap();
        assert_eq!(Meta::open(dir.path(), "balsa-0").unwrap().node_id, restored.node_id);
        assert!(!dir.path().join(RESTORING).exists());
    }

    #[test]
    fn a_log_without_an_identity_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        give_log(dir.path());
        assert!(matches!(Meta::open(dir.path(), "balsa-0"), Err(Error::Damaged { .. })));
    }
}
