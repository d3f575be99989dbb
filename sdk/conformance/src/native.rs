//! The scripts on the SDK's in-memory host.

use balsa_sdk::Service;
use balsa_sdk::testing::{Exports, Host, scripted};
use prost::Message;
use prost_reflect::DescriptorPool;

use crate::{Ended, Export, Occasion, RANDOM, Result, Runner, Subject, scripts};

/// A part of `balsa.module.v1.Module`.
#[derive(Message)]
struct Metadata {
    #[prost(bytes = "vec", tag = "4")]
    file_descriptor_set: Vec<u8>,
}

/// Runs the [`scripts`] in `folder` on a module's native code. `S` is any of its services.
pub fn run_natively<S: Service>(exports: Exports, folder: &str) -> Result<()> {
    let files = Metadata::decode(S::MODULE.metadata)?.file_descriptor_set;
    let descriptors = DescriptorPool::decode(files.as_slice())?;
    for file in scripts(folder)? {
        let mut host = scripted::host(exports);
        host.set_random(RANDOM);
        Runner::new(host, descriptors.clone()).compare(&file)?;
    }
    Ok(())
}

impl Subject for Host {
    fn run(&mut self, export: Export, occasion: &Occasion) -> Result<Ended> {
        Ok(scripted::run(self, export, occasion))
    }

    fn rows(&self) -> Vec<(&[u8], &[u8])> {
        self.state().iter().map(|(key, value)| (&key[..], &value[..])).collect()
    }
}
