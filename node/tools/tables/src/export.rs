//! Writes the tables of one state into a directory. Its files appear once all are whole.

mod warnings;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use balsa_archive::temporary::{DraftFile, TemporaryDir};
use balsa_archive::{Observer, Work};
use balsa_engine::inspect::Conversions;
use balsa_engine::state_machine::View;
use balsa_engine::wasm::HostFault;

use self::warnings::Problems;
use crate::format::{Format, Lines};
use crate::manifest::{self, Exported, Manifest, Migrations};
use crate::sql::{self, Dialect};
use crate::{Filter, Layout, Row, SelectError, Selection, Source, Table, Tables, Type};

/// Written at a time.
const BUFFER_BYTES: usize = 256 * 1024;
/// Of the folder, inside the export's directory, through which the whole files get their names.
const DRAFT_PREFIX: &str = "partial-";

#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Only for the manifest.
    pub cluster_id: String,
    pub selection: Selection,
    pub format: Format,
    /// See [`Lines::new`].
    pub spreadsheet: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Select(#[from] SelectError),
    #[error("{} is not empty; an export needs a directory of its own", .0.display())]
    NotEmpty(PathBuf),
    #[error("cannot write {}: {error}", .path.display())]
    Write { path: PathBuf, error: io::Error },
    #[error("cannot read the copy of the state: {0}")]
    State(#[from] HostFault),
}

/// For `map_err`.
fn at(path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| Error::Write { path: path.into(), error }
}

/// Fails unless `directory` is empty or absent. Deletes what an interrupted export has left there.
pub fn check_directory(directory: &Path) -> Result<(), Error> {
    TemporaryDir::sweep(directory, DRAFT_PREFIX);
    match fs::read_dir(directory).map(|mut entries| entries.next()) {
        Ok(Some(_)) => Err(Error::NotEmpty(directory.into())),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(at(directory)(error)),
        _ => Ok(()),
    }
}

pub fn write(
    view: &View,
    options: &Options,
    directory: &Path,
    observer: &mut dyn Observer,
) -> Result<Manifest, Error> {
    let mut all = Tables::all(view);
    all.extend(Tables::stopped(view)?);
    options.selection.check(&all)?;
    check_directory(directory)?;
    fs::create_dir_all(directory).map_err(at(directory))?;
    let manifest = Manifest {
        cluster_id: options.cluster_id.clone(),
        index: view.index(),
        time_ms: view.progress().time_ms,
        format: options.format,
        spreadsheet: options.spreadsheet,
        conditions: options.selection.conditions.iter().map(ToString::to_string).collect(),
        tables: Vec::new(),
        migrations: BTreeMap::new(),
        warnings: warnings::of_state(view, &all, &options.selection)?,
    };
    observer.begin(Work::Export);
    let mut export = Export { view, directory, manifest, files: Vec::new(), drafts: Vec::new() };
    for tables in &all {
        for (position, table) in tables.tables.iter().enumerate() {
            match options.selection.filter(table) {
                Some(filter) => export.table(tables, position, &filter, observer)?,
                None if table.layout == Layout::Raw => export.report_malformed_keys(tables)?,
                None => {}
            }
        }
    }
    if export.has_no_match() {
        export.manifest.warnings.push("no row meets the conditions".into());
    }

    // Another export may have ended there meanwhile. The directory need not look empty: NFS shows
    // this export's open files under hidden names.
    if directory.join(manifest::FILE).exists() {
        return Err(Error::NotEmpty(directory.into()));
    }
    export.finish().map_err(at(directory))
}

struct Export<'a> {
    view: &'a View,
    directory: &'a Path,
    manifest: Manifest,
    files: Vec<(&'a Table, sql::File)>,
    /// The contents of `files`, in the same order.
    drafts: Vec<DraftFile>,
}

impl<'a> Export<'a> {
    fn table(
        &mut self,
        tables: &'a Tables,
        position: usize,
        filter: &Filter,
        observer: &mut dyn Observer,
    ) -> Result<(), Error> {
        let table = &tables.tables[position];
        let mut writer = Writer::create(table, &self.manifest, self.directory)?;
        let mut problems = Problems::default();
        let expires = table.columns.iter().position(|it| it.source == Source::Expires);
        let end_ms = |row: &Row| row.get(expires?)?.parse::<u64>().ok();
        tables.scan(position, self.view, filter, |row| {
            // The store treats it as absent, though its alarm has not deleted it yet.
            if end_ms(row).is_some_and(|end_ms| end_ms <= self.manifest.time_ms) {
                return Ok(());
            }
            let is_written = filter.matches(row).is_some();
            problems.add(table, row, is_written);
            if is_written { writer.push(row, observer) } else { Ok(()) }
        })?;
        if table.layout == Layout::Raw && writer.rows == 0 {
            return Ok(());
        }
        writer.flush(observer)?;
        self.manifest.warnings.extend(problems.warnings(table));
        self.manifest.warnings.extend(warnings::of_wide_decimals(table, &writer.seen));
        if !self.manifest.spreadsheet {
            self.manifest.warnings.append(&mut writer.warnings);
        }
        self.manifest.tables.push(Exported {
            module: table.module.clone(),
            collection: table.collection.name.clone(),
            file: writer.seen.name.clone(),
            version: table.collection.version,
            sql_types: true,
            rows: writer.rows,
            undecoded: problems.undecoded(),
        });
        self.files.push((table, writer.seen));
        self.drafts.push(writer.draft);

        let Conversions { finished, half_done, unnamed_by, .. } =
            self.view.conversions(&table.module)?;
        let footprints = self.view.footprints(&table.module)?;
        let spared = footprints.into_iter().map(|it| (it.migration, it.spared)).collect();
        let migrations = Migrations { finished, half_done, unnamed_by, spared };
        self.manifest.migrations.insert(table.module.clone(), migrations);
        Ok(())
    }

    /// Items do not count: they can come along without a condition.
    fn has_no_match(&self) -> bool {
        let mut tables = self.manifest.tables.iter().zip(&self.files);
        !self.manifest.conditions.is_empty()
            && tables.all(|(it, (table, _))| it.rows == 0 || table.layout == Layout::Item)
    }

    /// For an export without the raw table, which would have those rows.
    fn report_malformed_keys(&mut self, tables: &Tables) -> Result<(), HostFault> {
        for (exported, (table, _)) in self.manifest.tables.iter_mut().zip(&self.files) {
            if table.module == tables.module {
                let count = tables.count_malformed_keys(table, self.view)?;
                exported.undecoded += count;
                self.manifest.warnings.extend(warnings::of_malformed_keys(table, count));
            }
        }
        Ok(())
    }

    /// Adds scripts and manifest, and moves all files to their place: the manifest last.
    fn finish(self) -> io::Result<Manifest> {
        let staging = TemporaryDir::create(self.directory, DRAFT_PREFIX)?;
        let mut names: Vec<_> = self.files.iter().map(|(_, file)| &*file.name).collect();
        // No file gets a name while another one still has to be synced, which takes long.
        for draft in &self.drafts {
            draft.file().sync_all()?;
        }
        for (draft, name) in self.drafts.into_iter().zip(&names) {
            draft.save_as(&staging, name)?;
        }

        let draft = staging.path();
        for dialect in Dialect::ALL.into_iter().filter(|_| !self.manifest.spreadsheet) {
            let script = sql::script(dialect, self.manifest.index, &self.files);
            fs::write(draft.join(dialect.file()), script)?;
            names.push(dialect.file());
        }
        let json = serde_json::to_string_pretty(&self.manifest)?;
        fs::write(draft.join(manifest::FILE), json + "\n")?;
        names.push(manifest::FILE);
        for name in &names {
            File::open(draft.join(name))?.sync_all()?;
        }
        for name in &names {
            fs::rename(draft.join(name), self.directory.join(name))?;
        }
        File::open(self.directory)?.sync_all()?;
        Ok(self.manifest)
    }
}

/// The file of one table.
struct Writer {
    draft: DraftFile,
    path: PathBuf,
    lines: Lines,
    key_columns: usize,
    buffer: String,
    rows: u64,
    seen: sql::File,
    exact_times: sql::ExactTimes,
    /// About what the databases will not keep.
    warnings: Vec<String>,
}

impl Writer {
    fn create(table: &Table, manifest: &Manifest, directory: &Path) -> Result<Self, Error> {
        let name = format!("{}.{}", table.full_name(), manifest.format.extension());
        let path = directory.join(&name);
        let draft = DraftFile::create(directory).map_err(at(&path))?;
        let lines = Lines::new(table, manifest.format, manifest.spreadsheet);
        let mut buffer = String::new();
        lines.header(&mut buffer);
        let decimals = table.columns.iter().enumerate().filter(|(_, it)| it.kind == Type::Decimal);
        let digits = decimals.map(|(at, _)| (at, sql::Digits::default())).collect();
        let seen = sql::File { name, format: manifest.format, digits, ..sql::File::default() };
        let key_columns = table.key_columns().len();
        let (exact_times, warnings) = (sql::ExactTimes::of(table), Vec::new());
        Ok(Self { draft, path, lines, key_columns, buffer, rows: 0, seen, exact_times, warnings })
    }

    fn push(&mut self, row: &Row, observer: &mut dyn Observer) -> Result<(), Error> {
        let start = self.buffer.len();
        self.lines.push(row, &mut self.buffer);
        self.rows += 1;
        let key_bytes = row.cells().take(self.key_columns).flatten().map(str::len).sum();
        self.seen.longest_key = self.seen.longest_key.max(key_bytes);
        self.seen.longest_line = self.seen.longest_line.max(self.buffer.len() - start);
        for (at, digits) in &mut self.seen.digits {
            digits.admit(row.get(*at).unwrap_or_default());
        }
        self.warnings.extend(self.exact_times.admit(row));
        if self.buffer.len() < BUFFER_BYTES { Ok(()) } else { self.flush(observer) }
    }

    fn flush(&mut self, observer: &mut dyn Observer) -> Result<(), Error> {
        self.seen.has_end_marker |= self.buffer.contains("\n\\.");
        self.draft.file().write_all(self.buffer.as_bytes()).map_err(at(&self.path))?;
        observer.advance(self.buffer.len());
        self.buffer.clear();
        Ok(())
    }
}
