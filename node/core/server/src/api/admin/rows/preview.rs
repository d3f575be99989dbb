//! A row as it would be stored with a value that is given in JSON.

use balsa_engine::inspect::typed_keys::{self, Holds};
use balsa_engine::wasm::Module;
use balsa_protocol::Reason;
use balsa_protocol::admin::Row;
use balsa_sdk::VERSION_FIELD;
use bytes::Bytes;
use prost_reflect::Kind;
use tonic::Status;

use crate::api::wire::json::parse;
use crate::api::wire::status::failure;

pub(super) async fn row(module: Option<&Module>, key: Bytes, json: String) -> Result<Row, Status> {
    let invalid = |why: &str| failure(Reason::InvalidMessage, why);
    let typed = module.and_then(|module| {
        let Holds::Value(of) = typed_keys::read(module.declaration()?, &key).ok()?.holds else {
            return None;
        };
        Some((of.version, module.value_type(of)?))
    });
    let (version, message) = typed
        .ok_or_else(|| invalid("the key is in no map or item whose values have a known type"))?;
    let value = parse(json.into(), Some(Kind::Message(message.clone())), move |text| {
        let mut json = serde_json::Deserializer::from_slice(text);
        let fields = balsa_protojson::read(&message, &mut json)
            .and_then(|fields| json.end().map(|()| fields))
            .map_err(|why| {
                invalid(&format!("the value is not a {}: {why}", message.full_name()))
            })?;
        let mut value = Vec::new();
        if version > 0 {
            prost::encoding::uint32::encode(VERSION_FIELD, &version, &mut value);
        }
        value.extend(fields);
        Ok(value.into())
    });
    Ok(Row { key, value: value.await?, ..Row::default() })
}
