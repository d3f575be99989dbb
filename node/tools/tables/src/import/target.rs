//! The active module that gets the rows.

use std::time::{Duration, UNIX_EPOCH};

use balsa_client::Client;
use balsa_protocol::admin::edit_failure::Kind;
use balsa_protocol::admin::{
    EditRowsRequest, EditRowsResponse, ModuleSchema, RowsRequest, RowsResponse,
};
use balsa_protocol::command::Migrations;
use balsa_sdk::abi::{Declaration, Edit, RowEdit};
use bytes::Bytes;
use futures::future::LocalBoxFuture;
use prost::Message;
use prost_reflect::DescriptorPool;

use super::{Error, Observer};
use crate::manifest::Exported;
use crate::{Layout, Table, Tables};

const BUSY_INTERVAL: Duration = Duration::from_millis(500);

/// What an import asks of a cluster.
pub trait Cluster: std::fmt::Debug {
    fn edit_rows<'a>(&'a self, request: &'a EditRowsRequest) -> Answer<'a, EditRowsResponse>;
    fn rows<'a>(&'a self, request: &'a RowsRequest) -> Answer<'a, RowsResponse>;
    /// As the manifest of an export has it.
    fn id(&self) -> Answer<'_, String>;
}

pub type Answer<'a, T> = LocalBoxFuture<'a, Result<T, balsa_client::Error>>;

impl Cluster for Client {
    fn edit_rows<'a>(&'a self, request: &'a EditRowsRequest) -> Answer<'a, EditRowsResponse> {
        Box::pin(Self::edit_rows(self, request))
    }

    fn rows<'a>(&'a self, request: &'a RowsRequest) -> Answer<'a, RowsResponse> {
        Box::pin(Self::rows(self, request))
    }

    fn id(&self) -> Answer<'_, String> {
        Box::pin(async move { self.status().await.map(|status| status.cluster_id) })
    }
}

#[derive(Debug)]
pub struct Target<'a> {
    client: &'a dyn Cluster,
    pub(super) schema: ModuleSchema,
    pub(super) tables: Tables,
    /// The same tables, as an export without the types of SQL has them.
    json_tables: Tables,
    pub(super) declared_migrations: Vec<String>,
    /// The log index at which the schema was read.
    pub(super) index: u64,
}

impl<'a> Target<'a> {
    /// Fails unless the module takes edits.
    pub async fn find(client: &'a dyn Cluster, module: &str) -> Result<Self, Error> {
        let question = EditRowsRequest { module: module.into(), ..Default::default() };
        let answer = client.edit_rows(&question).await?;
        let schema = answer.schema.unwrap_or_default();
        let declaration = schema.declaration.as_deref().map(Declaration::decode).transpose();
        let (Ok(declaration), Ok(pool)) =
            (declaration, DescriptorPool::decode(&*schema.descriptors))
        else {
            return Err(Error::Usage(format!("the types of {module} cannot be read")));
        };
        let tables = Tables::new(module, declaration.as_ref(), &pool);
        let json_tables = Tables::of_json_export(module, declaration.as_ref(), &pool);
        if !schema.takes_edits {
            let remedy = match tables.tables[0].layout {
                Layout::Store => {
                    "`balsa module push k8s/base/kvstore.wasm` activates one that does"
                }
                _ => "a module allows them with `editable` in `export!` or `defineModule`",
            };
            return Err(Error::Refused(format!("{module} takes no edits of its rows; {remedy}")));
        }
        let declared_migrations = declaration.unwrap_or_default().migrations;
        Ok(Self { client, schema, tables, json_tables, declared_migrations, index: answer.index })
    }

    /// Whether this is known to be the cluster with that id.
    pub(super) async fn is(&self, cluster_id: &str) -> bool {
        self.client.id().await.is_ok_and(|id| id == cluster_id)
    }

    /// What has converted the module's rows by the time of an edit.
    pub(super) fn migrations(&self) -> Migrations {
        self.schema.migrations.clone().unwrap_or_default()
    }

    /// Whether a finished migration is known to have left a collection alone.
    pub(super) fn has_spared(&self, migration: &str, collection: &str) -> bool {
        let footprint = self.schema.footprints.iter().find(|it| it.migration == migration);
        footprint.is_some_and(|it| it.spared.iter().any(|name| name == collection))
    }

    /// The log time of the next entry. On a quiet cluster, that of the last one can be old.
    pub(super) fn now_ms(&self) -> u64 {
        self.schema.time_ms.max(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64)
    }

    /// Also by its full name.
    pub(super) fn table(&self, name: &str) -> Result<&Table, Error> {
        let all = || self.tables.tables.iter();
        self.tables.get(name).or_else(|| all().find(|it| it.full_name() == name)).ok_or_else(|| {
            let names: Vec<_> =
                all().filter(|it| why_fixed(it).is_none()).map(|it| &*it.name).collect();
            let module = &self.tables.module;
            Error::Usage(format!("{module} has no table '{name}', but {}", names.join(", ")))
        })
    }

    /// The table with the columns that it had in an export.
    pub(super) fn as_exported<'t>(&'t self, table: &'t Table, exported: &Exported) -> &'t Table {
        let with_json = self.json_tables.tables.iter().find(|other| other.name == table.name);
        with_json.filter(|_| !exported.sql_types).unwrap_or(table)
    }

    pub(super) fn request(&self, rows: Vec<RowEdit>) -> EditRowsRequest {
        EditRowsRequest {
            module: self.tables.module.clone(),
            module_hash: self.schema.hash.clone(),
            edit: Edit { rows }.encode_to_vec().into(),
            ..Default::default()
        }
    }

    /// Waits while the module converts its data or builds an index.
    pub(super) async fn edit(
        &self,
        request: &EditRowsRequest,
        observer: &mut dyn Observer,
    ) -> Result<EditRowsResponse, Error> {
        let mut has_waited = false;
        loop {
            let response = self.client.edit_rows(request).await?;
            let Some(busy) = response.failure.as_ref().filter(|it| it.kind() == Kind::Busy) else {
                return Ok(response);
            };
            if !std::mem::replace(&mut has_waited, true) {
                observer.note(&format!("waiting: {}", busy.message));
            }
            tokio::time::sleep(BUSY_INTERVAL).await;
        }
    }

    pub(super) async fn get(&self, key: &[u8]) -> Result<Option<Bytes>, balsa_client::Error> {
        let request = RowsRequest {
            module: self.tables.module.clone(),
            start: key.to_vec().into(),
            end: [key, &[0]].concat().into(),
            ..Default::default()
        };
        Ok(self.client.rows(&request).await?.rows.pop().map(|row| row.value))
    }
}

/// Why no edit writes to a table.
pub(super) fn why_fixed(table: &Table) -> Option<&'static str> {
    match table.layout {
        _ if table.is_derived() => Some("the module derives it from its map"),
        Layout::Journal => Some("a journal's positions are log indexes of its own cluster"),
        Layout::Raw => Some("its rows are in no declared collection"),
        _ => table.collection.job.then_some("each activation sets a job"),
    }
}
