//! The messages of nodes as protobuf JSON, with the field names of the `.proto` files.

use std::sync::LazyLock;

use balsa_protocol::{ADMIN_DESCRIPTORS, KVSTORE_DESCRIPTORS};
use prost::{Message, Name};
use prost_reflect::{DescriptorPool, DynamicMessage, SerializeOptions};
use serde_json::Value;

/// The messages of nodes, of the key/value store, and of `google.rpc`'s error details.
pub(crate) static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let mut pool = DescriptorPool::new();
    for files in [ADMIN_DESCRIPTORS, KVSTORE_DESCRIPTORS, tonic_types::pb::FILE_DESCRIPTOR_SET] {
        pool.decode_file_descriptor_set(files).expect("they are compiled and agree");
    }
    pool
});

/// A message as protobuf JSON.
pub(crate) fn to_json<M: Message + Name>(message: &M) -> Value {
    let descriptor = POOL.get_message_by_name(&M::full_name()).expect("the pool has all messages");
    let mut dynamic = DynamicMessage::new(descriptor);
    dynamic.transcode_from(message).expect("it is the same message");
    let options = SerializeOptions::new().skip_default_fields(false).use_proto_field_name(true);
    let json = dynamic.serialize_with_options(serde_json::value::Serializer, &options);
    json.expect("our messages hold nothing without a JSON form")
}
