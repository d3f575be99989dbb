//! Clients' data in a list of effects: tags, and what targets have answered.

use std::collections::BTreeMap;

use balsa_engine::wasm::Module;
use balsa_protocol::admin::EffectsResponse;
use balsa_replica::service::Backend;
use balsa_sdk::abi::{Collection, Declaration};
use bytes::Bytes;
use tonic::Status;

use super::{Parts, RowDecoder};
use crate::api::wire::json::convert;

/// So that a page stays below gRPC's usual limit of 4 MiB.
const TEXT_BYTES_MAX: usize = 1024;

/// Decodes the tags for a caller who may read rows. For others, it removes all such data.
pub(in crate::api) async fn show_effects(
    backend: &impl Backend,
    mut page: EffectsResponse,
    may_read_rows: bool,
) -> Result<EffectsResponse, Status> {
    if !may_read_rows {
        for effect in &mut page.effects {
            (effect.excerpt, effect.tag) = Default::default();
        }
        return Ok(page);
    }
    let catalog = backend.catalog();
    convert(false, move || {
        for effect in page.effects.iter_mut().filter(|it| !it.tag.is_empty()) {
            let module = catalog.get(&effect.module).map(|active| &active.module);
            effect.tag_text = cut(text(module, &effect.handler, &effect.tag));
        }
        Ok(page)
    })
    .await
}

/// Like a row's value. Without a declared type, its fields have numbers for names.
fn text(module: Option<&Module>, handler: &str, tag: &Bytes) -> String {
    let (declaration, untyped) = (&Declaration::default(), Collection::default());
    let declared = module.and_then(|it| it.needs().tags.iter().find(|it| it.name == handler));
    let of = declared.unwrap_or(&untyped);
    let message = module.and_then(|it| Some((&*of.value, it.value_type(of)?)));
    let decoder = RowDecoder {
        declaration,
        names: Default::default(),
        types: BTreeMap::from_iter(message),
        has_defaults: false,
    };
    let mut parts = Parts::default();
    let value = decoder.value(of, tag.clone(), &mut parts).ok();
    let value = value.and_then(|()| parts.0.into_iter().find(|part| part.name == "value"));
    value.map_or_else(|| tag.escape_ascii().to_string(), |part| part.json)
}

fn cut(text: String) -> String {
    match text.len() {
        ..=TEXT_BYTES_MAX => text,
        _ => format!("{}...", &text[..text.floor_char_boundary(TEXT_BYTES_MAX - 3)]),
    }
}
