//! `Operator/Rows`: a page of rows, looked up and decoded.

use balsa_engine::inspect::typed_keys::{self, OWN, kind_name};
use balsa_engine::storage::keys::after_prefix;
use balsa_engine::wasm::Module;
use balsa_protocol::Reason;
use balsa_protocol::admin::{RowsCollection, RowsRequest, RowsResponse};
use balsa_protocol::limits::PAGE_BYTES_MAX;
use balsa_replica::service::{AdminBackend, Backend};
use balsa_sdk::abi::{Declaration, Kind};
use bytes::Bytes;
use prost::Message;
use tonic::Status;

use super::RowDecoder;
use crate::api::wire::json::convert;
use crate::api::wire::status::{failure, of_error};

pub(in crate::api) async fn page<B: Backend + AdminBackend>(
    backend: &B,
    request: RowsRequest,
) -> Result<RowsResponse, Status> {
    if !request.decode && request.key.is_empty() {
        return backend.rows(request).await.map_err(of_error);
    }
    let active = || backend.catalog().get(&request.module).cloned();
    loop {
        let before = active();
        let module = before.as_ref().map(|active| active.module.clone());
        let narrowed = narrow(&request, module.as_ref().and_then(Module::declaration));
        // Also if the lookup has failed: this node may have been behind, and now it is not.
        let read = narrowed.as_ref().unwrap_or(&request).clone();
        let page = backend.rows(read).await.map_err(of_error)?;
        if active().map(|it| it.generation) != before.map(|it| it.generation) {
            continue;
        }
        narrowed?;
        let Some(module) = module.filter(|module| module.declaration().is_some()) else {
            return Ok(page);
        };
        let before = part_before(backend, &request.module, &module, &page).await?;
        return convert(false, move || Ok(decoded(&module, page, before))).await;
    }
}

/// Restricts a request to the rows with its key.
fn narrow(request: &RowsRequest, declaration: Option<&Declaration>) -> Result<RowsRequest, Status> {
    let RowsRequest { module, collection, key, key_is_start, .. } = request;
    if key.is_empty() {
        return Ok(request.clone());
    }
    let invalid = |why: String| failure(Reason::InvalidMessage, &why);
    let declaration = declaration.ok_or_else(|| {
        invalid(format!(
            "{module} is not active or declares no collections, so its keys have no types"
        ))
    })?;
    let prefix = typed_keys::prefix(declaration, collection, key, *key_is_start)
        .map_err(|error| invalid(error.to_string()))?;
    let ends = [after_prefix(&prefix).unwrap_or_default().into(), request.end.clone()];
    let end = ends.into_iter().filter(|end: &Bytes| !end.is_empty()).min().unwrap_or_default();
    Ok(RowsRequest { start: request.start.clone().max(prefix.into()), end, ..request.clone() })
}

/// The key of the row before the page, if a change of a journal continues in its first row.
async fn part_before(
    backend: &impl AdminBackend,
    name: &str,
    module: &Module,
    page: &RowsResponse,
) -> Result<Option<Bytes>, Status> {
    let Some((first, declaration)) = page.rows.first().zip(module.declaration()) else {
        return Ok(None);
    };
    let Some(start) = super::continued(declaration, &first.key) else { return Ok(None) };
    let (module, start, end) = (name.into(), start.into(), first.key.clone());
    let request = RowsRequest { module, start, end, limit: 1, ..RowsRequest::default() };
    Ok(backend.rows(request).await.map_err(of_error)?.rows.pop().map(|row| row.key))
}

/// The page ends early if its JSON is large.
pub(super) fn decoded(
    module: &Module,
    mut page: RowsResponse,
    mut before: Option<Bytes>,
) -> RowsResponse {
    let Some(decoder) = RowDecoder::new(module) else { return page };
    let mut bytes = 0;
    for row in std::mem::take(&mut page.rows) {
        if bytes >= PAGE_BYTES_MAX {
            page.more = true;
            break;
        }
        let row = decoder.decode(row.key, row.value, before.as_deref());
        (bytes, before) = (bytes + row.encoded_len(), Some(row.key.clone()));
        page.rows.push(row);
    }
    RowsResponse { collections: collections(decoder.declaration), ..page }
}

fn collections(declaration: &Declaration) -> Vec<RowsCollection> {
    let declared = declaration.collections.iter().map(|it| (&*it.name, it.kind()));
    let describe = |(name, kind): (&str, Kind)| {
        let parts = typed_keys::lookup_parts(declaration, name).filter(|_| kind != Kind::Item);
        let key = parts.into_iter().flatten().map(|(name, part)| format!("{name}: {part}"));
        RowsCollection { name: name.into(), kind: kind_name(kind).into(), key: key.collect() }
    };
    declared.chain(OWN).map(describe).collect()
}
