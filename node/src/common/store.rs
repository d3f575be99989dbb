//! Calls of the built-in module, `kvstore.v1.KvStore`.

use balsa_client::{Client, Read, Reply};
use balsa_protocol::kvstore::{
    DeleteRangeRequest, DeleteRangeResponse, GetRequest, GetResponse, PutRequest, PutResponse,
};
use bytes::Bytes;
use prost::Message;

use super::error::Error;

pub(crate) const PUT: &str = "/kvstore.v1.KvStore/Put";
const GET: &str = "/kvstore.v1.KvStore/Get";
const DELETE_RANGE: &str = "/kvstore.v1.KvStore/DeleteRange";

pub(crate) async fn read(
    client: &Client,
    key: Bytes,
    freshness: Read,
) -> Result<GetResponse, Error> {
    decode(GET, client.query(GET, GetRequest { key }.encode_to_vec(), freshness).await?)
}

/// Returns the log index.
pub(crate) async fn write(client: &Client, key: Bytes, value: Bytes) -> Result<u64, Error> {
    let request = PutRequest { key, value, ..PutRequest::default() };
    let response: PutResponse = decode(PUT, client.command(PUT, request.encode_to_vec()).await?)?;
    Ok(response.mod_index)
}

/// Deletes all keys that begin with `prefix`, as many at a time as the module does.
pub(crate) async fn remove_all(client: &Client, prefix: Bytes) -> Result<(), Error> {
    let request = DeleteRangeRequest { prefix, ..DeleteRangeRequest::default() }.encode_to_vec();
    loop {
        let reply = client.command(DELETE_RANGE, request.clone()).await?;
        let response: DeleteRangeResponse = decode(DELETE_RANGE, reply)?;
        if !response.more {
            return Ok(());
        }
    }
}

pub(crate) fn decode<M: Message + Default>(path: &str, reply: Reply) -> Result<M, Error> {
    M::decode(reply.message)
        .map_err(|source| balsa_client::Error::Undecodable { path: path.into(), source }.into())
}
