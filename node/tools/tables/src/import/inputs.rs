//! Which files an import reads, and the table of each.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::target::why_fixed;
use super::{Error, Observer, Options, Target, counters};
use crate::manifest::{self, Exported, Manifest, Migrations};
use crate::{Filter, Selection, Table};

#[derive(Clone)]
pub(super) struct Input<'a> {
    /// As it was given.
    pub(super) path: PathBuf,
    pub(super) table: &'a Table,
    /// `None` unless the manifest of an export lists the file.
    pub(super) is_for_spreadsheets: Option<bool>,
    /// How many it must have, if it comes with the directory of an export.
    pub(super) rows: Option<u64>,
    pub(super) filter: Option<Filter>,
    /// If its export records them.
    pub(super) migrations: Option<Migrations>,
    /// Whether it was exported from the module and the collection that it is imported into.
    pub(super) is_from_same_table: bool,
    /// The id of the cluster that it was exported from.
    pub(super) cluster_id: Option<String>,
}

pub(super) fn find<'a>(
    target: &'a Target<'_>,
    options: &Options,
    observer: &mut dyn Observer,
) -> Result<Vec<Input<'a>>, Error> {
    let mut inputs = Vec::new();
    for path in &options.paths {
        let found = options.directory.join(path).metadata();
        if found.map_err(|error| Error::File { path: path.clone(), error })?.is_dir() {
            inputs.extend(of_export(target, path, options, observer)?);
        } else {
            inputs.push(of_file(target, path, options)?);
        }
    }
    if options.conditions.is_empty() {
        return Ok(inputs);
    }
    // Files that were named must fit the conditions. Those of a directory need not.
    let name = |it: &Input<'_>| it.rows.map_or(it.table.full_name(), |_| it.table.module.clone());
    let names = inputs.iter().map(name).collect();
    let selection = Selection { names, conditions: options.conditions.clone() };
    let fits = selection.check(std::slice::from_ref(&target.tables));
    fits.map_err(|error| Error::Usage(error.to_string()))?;
    inputs.retain_mut(|input| {
        // The counter also covers the ids of deleted rows.
        if options.counters.iter().any(|text| counters::names_item(text, input.table)) {
            return true;
        }
        input.filter = selection.filter(input.table);
        if input.filter.is_none() && input.rows != Some(0) {
            observer
                .note(&format!("{} is left out: --where does not fit it", input.path.display()));
        }
        input.filter.is_some()
    });
    Ok(inputs)
}

fn of_export<'a>(
    target: &'a Target<'_>,
    dir: &Path,
    options: &Options,
    observer: &mut dyn Observer,
) -> Result<Vec<Input<'a>>, Error> {
    let lacks = |what| Error::Usage(format!("{} has no {what}; name its files", dir.display()));
    let manifest = read_manifest(dir, options)?.ok_or_else(|| lacks(manifest::FILE.to_owned()))?;
    let module = &target.tables.module;
    let only = options.table.as_ref().map(|name| target.table(name)).transpose()?;
    let chosen: Vec<_> = (manifest.tables.iter())
        .filter(|it| it.module == *module)
        .filter(|it| only.is_none_or(|only| only.collection.name == it.collection))
        .collect();
    if chosen.is_empty() {
        return Err(lacks(format!("export of {}", only.map_or(module, |it| &it.name))));
    }
    let mut inputs = Vec::new();
    for exported in chosen {
        let path = dir.join(&exported.file);
        let table = match target.table(&exported.collection) {
            Err(_) if exported.rows == 0 => continue,
            Err(error) => return Err(Error::Usage(format!("{error}; name the files to import"))),
            Ok(table) => target.as_exported(table, exported),
        };
        if let Some(why) = why_fixed(table) {
            if !table.is_derived() && exported.rows > 0 {
                observer.note(&format!("{} is left out: {why}", path.display()));
            }
            continue;
        }
        check_version(exported, table)?;
        let rows = Some(exported.rows);
        inputs.push(Input {
            path,
            table,
            is_for_spreadsheets: Some(manifest.spreadsheet),
            rows,
            filter: None,
            migrations: manifest.migrations.get(module).cloned(),
            is_from_same_table: exported.collection == table.collection.name,
            cluster_id: Some(manifest.cluster_id.clone()),
        });
    }
    Ok(inputs)
}

fn of_file<'a>(target: &'a Target<'_>, path: &Path, options: &Options) -> Result<Input<'a>, Error> {
    // A manifest beside it can be another program's.
    let manifest = path.parent().and_then(|dir| read_manifest(dir, options).ok()?);
    let manifest = manifest.unwrap_or_default();
    let exported = manifest.tables.iter().find(|it| path.file_name() == Some(it.file.as_ref()));
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    let name = options.table.as_deref().or(exported.map(|it| &*it.collection)).unwrap_or(&stem);
    let table = target
        .table(name)
        .map_err(|error| Error::Usage(format!("{error}; --table chooses one")))?;
    if let Some(why) = why_fixed(table) {
        return Err(Error::Usage(format!("{} cannot be imported: {why}", table.name)));
    }
    exported.map(|it| check_version(it, table)).transpose()?;
    let table = exported.map_or(table, |it| target.as_exported(table, it));
    let is_for_spreadsheets = exported.map(|_| manifest.spreadsheet);
    let migrations = exported.and_then(|it| manifest.migrations.get(&it.module)).cloned();
    let is_from_same_table = exported
        .is_some_and(|it| it.module == table.module && it.collection == table.collection.name);
    Ok(Input {
        path: path.into(),
        table,
        is_for_spreadsheets,
        rows: None,
        filter: None,
        migrations,
        is_from_same_table,
        cluster_id: exported.map(|_| manifest.cluster_id.clone()),
    })
}

fn read_manifest(dir: &Path, options: &Options) -> Result<Option<Manifest>, Error> {
    let path = dir.join(manifest::FILE);
    let text = fs::read(options.directory.join(&path));
    match text.and_then(|text| Ok(serde_json::from_slice(&text)?)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(|error| Error::File { path, error }),
    }
}

fn check_version(exported: &Exported, table: &Table) -> Result<(), Error> {
    if exported.version == table.collection.version || exported.rows == 0 {
        return Ok(());
    }
    Err(Error::Usage(format!(
        "{} has values of version {}, and the module writes version {}, in which a field can mean \
         something else; convert it, and import it under another file name",
        exported.file, exported.version, table.collection.version
    )))
}
