//! `Operator/Rows`: a page of rows, looked up and decoded.

use balsa_engine::inspect::key_names::{Form, KeyNames};
use balsa_engine::inspect::row_json::{RowDecoder, continued};
use balsa_engine::inspect::typed_keys::{self, OWN, kind_name, uuid_bytes, uuid_text};
use balsa_engine::storage::keys::after_prefix;
use balsa_engine::wasm::Module;
use balsa_protocol::Reason;
use balsa_protocol::admin::{Row, RowsCollection, RowsRequest, RowsResponse};
use balsa_protocol::limits::PAGE_BYTES_MAX;
use balsa_protojson::Plain;
use balsa_replica::service::{AdminBackend, Backend};
use balsa_sdk::abi::{Collection, Kind};
use bytes::Bytes;
use prost::Message;
use prost_reflect::MessageDescriptor;
use tonic::Status;

use super::preview;
use crate::api::wire::json::convert;
use crate::api::wire::status::{failure, of_error};

pub(in crate::api) async fn page<B: Backend + AdminBackend>(
    backend: &B,
    request: RowsRequest,
) -> Result<RowsResponse, Status> {
    if !request.decode && request.key.is_empty() && request.preview.is_none() {
        return backend.rows(request).await.map_err(of_error);
    }
    let active = || backend.catalog().get(&request.module).cloned();
    loop {
        let before = active();
        let module = before.as_ref().map(|active| active.module.clone());
        let narrowed = narrow(&request, module.as_ref());
        // Also if the lookup has failed: this node may have been behind, and now it is not.
        let read = narrowed.as_ref().unwrap_or(&request).clone();
        let mut page = backend.rows(read).await.map_err(of_error)?;
        if active().map(|it| it.generation) != before.map(|it| it.generation) {
            continue;
        }
        narrowed?;
        if let Some(json) = request.preview.clone() {
            let row = preview::row(module.as_ref(), request.start.clone(), json).await?;
            page = RowsResponse { rows: vec![row], index: page.index, ..RowsResponse::default() };
        }
        let Some(module) = module.filter(|module| module.declaration().is_some()) else {
            return Ok(page);
        };
        let before = part_before(backend, &request.module, &module, &page).await?;
        return convert(false, move || Ok(decoded(&module, page, before))).await;
    }
}

/// Restricts a request to the rows with its key.
fn narrow(request: &RowsRequest, active: Option<&Module>) -> Result<RowsRequest, Status> {
    let RowsRequest { module, collection, key, key_is_start, .. } = request;
    if key.is_empty() {
        return Ok(request.clone());
    }
    let invalid = |why: String| failure(Reason::InvalidMessage, &why);
    let (active, declaration) =
        active.zip(active.and_then(Module::declaration)).ok_or_else(|| {
            invalid(format!(
                "{module} is not active or declares no collections, so its keys have no types"
            ))
        })?;
    let names = KeyNames::new(Some(declaration), active.descriptors());
    let mut key = key.clone();
    let whole = key.len() - usize::from(*key_is_start);
    for (part, label) in key[..whole].iter_mut().zip(names.of_lookup(declaration, collection)) {
        let stored = match label.and_then(|it| it.form) {
            Some(Form::Uuid) => uuid_bytes(part).map(uuid_text),
            Some(Form::Date) => Plain::Date.respell(part),
            Some(Form::Time) => Plain::TimeOfDay.respell(part),
            None => None,
        };
        *part = stored.unwrap_or_else(|| part.clone());
    }
    let prefix = typed_keys::prefix(declaration, collection, &key, *key_is_start)
        .map_err(|error| invalid(error.to_string()))?;
    let ends = [after_prefix(&prefix).unwrap_or_default().into(), request.end.clone()];
    let end = ends.into_iter().filter(|end: &Bytes| !end.is_empty()).min().unwrap_or_default();
    Ok(RowsRequest { start: request.start.clone().max(prefix.into()), end, ..request.clone() })
}

/// The key of the row below the page, if a change of a journal continues in its lowest row.
async fn part_before(
    backend: &impl AdminBackend,
    name: &str,
    module: &Module,
    page: &RowsResponse,
) -> Result<Option<Bytes>, Status> {
    let lowest = if page.reversed { page.rows.last() } else { page.rows.first() };
    let Some((first, declaration)) = lowest.zip(module.declaration()) else {
        return Ok(None);
    };
    let Some(start) = continued(declaration, &first.key) else { return Ok(None) };
    let (module, start, end) = (name.into(), start.into(), first.key.clone());
    let request = RowsRequest { module, start, end, limit: 1, ..RowsRequest::default() };
    Ok(backend.rows(request).await.map_err(of_error)?.rows.pop().map(|row| row.key))
}

/// The page ends early if its JSON is large.
pub(super) fn decoded(
    module: &Module,
    mut page: RowsResponse,
    below: Option<Bytes>,
) -> RowsResponse {
    let Some(decoder) = RowDecoder::new(module).map(RowDecoder::with_defaults) else { return page };
    let rows = std::mem::take(&mut page.rows);
    let mut entries = std::mem::take(&mut page.entries).into_iter();
    let mut bytes = 0;
    for (at, row) in rows.iter().enumerate() {
        if bytes >= PAGE_BYTES_MAX {
            page.more = true;
            break;
        }
        let before = if page.reversed { rows.get(at + 1) } else { rows[..at].last() };
        let before = before.map(|row| &row.key[..]).or(below.as_deref());
        let row = decoder.decode(row.key.clone(), row.value.clone(), before);
        let entry = entries.next().map(|entry| match entry.key.is_empty() {
            true => entry,
            false => decoder.decode(entry.key, entry.value, None),
        });
        bytes += row.encoded_len() + entry.as_ref().map_or(0, Row::encoded_len);
        page.rows.push(row);
        page.entries.extend(entry);
    }
    RowsResponse {
        collections: collections(&decoder),
        module_hash: module.hash().0.to_vec().into(),
        editable: module.takes_edits(),
        ..page
    }
}

fn collections(decoder: &RowDecoder<'_>) -> Vec<RowsCollection> {
    let declaration = decoder.declaration();
    let describe = |(name, kind): (&str, Kind)| {
        let parts = typed_keys::lookup_parts(declaration, name).filter(|_| kind != Kind::Item);
        let labelled =
            parts.into_iter().flatten().zip(decoder.key_names().of_lookup(declaration, name));
        let key = labelled.map(|((name, part), label)| {
            let is_uuid = label.is_some_and(|it| it.form == Some(Form::Uuid));
            format!(
                "{}: {}",
                label.map_or(name, |it| &it.name),
                if is_uuid { "uuid" } else { part }
            )
        });
        RowsCollection {
            name: name.into(),
            kind: kind_name(kind).into(),
            key: key.collect(),
            ..RowsCollection::default()
        }
    };
    let declared = |it: &Collection| RowsCollection {
        fields: decoder.value_type(it).map(fields).unwrap_or_default(),
        map: it.map.clone(),
        ..describe((&it.name, it.kind()))
    };
    declaration.collections.iter().map(declared).chain(OWN.map(describe)).collect()
}

/// Protobuf's own messages count as single values, since most have a special form in JSON.
fn fields(message: &MessageDescriptor) -> Vec<String> {
    let fields = message.fields().filter(|_| message.package_name() != "google.protobuf");
    fields.map(|field| field.json_name().to_owned()).collect()
}
