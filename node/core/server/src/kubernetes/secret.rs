//! The Secret with the nodes' certificate, which the first node that needs it creates.
//!
//! Several nodes may try at once. Kubernetes accepts one CA and one certificate, and each node
//! uses only what the kubelet mounts.

use std::env;
use std::time::Duration;

use balsa_tls::create::{Authority, Pem, with_usual_names};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::{Kind, Namespace};
use crate::config::Config;

/// The environment variable with the name of the Secret that is mounted at `tls.dir`.
const VARIABLE: &str = "BALSA_TLS_SECRET";
const TIMEOUT: Duration = Duration::from_secs(5);

/// The name of the Secret, if this is a pod that may create it.
pub fn name() -> Option<String> {
    env::var(VARIABLE).ok().filter(|name| !name.is_empty())
}

/// Creates the Secret `name` for the nodes of `config`, unless it exists.
pub fn provide_for(name: &str, config: &Config) -> Result<(), String> {
    let address = &config.node.member.client_addr;
    let host = address.rsplit_once(':').map_or(&**address, |(host, _)| host);
    provide(
        name,
        &config.cluster.name,
        [names_of_services(host), config.web.hosts.clone()].concat(),
    )
}

/// Creates the Secret `name` with a certificate for these hosts, unless the Secret exists. The CA
/// is in the Secret `NAME-ca`, which is created if it does not exist either.
pub fn provide(name: &str, cluster: &str, hosts: Vec<String>) -> Result<(), String> {
    let namespace = Namespace::of_pod(TIMEOUT)?;
    if namespace.get(Kind::SECRET, name)?.is_some() {
        return Ok(());
    }

    let ca = authority(&namespace, &format!("{name}-ca"), cluster)?;
    let nodes = Authority::of(&ca).and_then(|it| it.for_nodes(cluster, &with_usual_names(hosts)));
    let nodes = nodes.map_err(|error| error.to_string())?;
    namespace.create(Kind::SECRET, &of_nodes(name, &ca.certificate, &nodes))
}

/// The Secret with the files that nodes need.
pub fn of_nodes(name: &str, ca_certificate: &str, nodes: &Pem) -> Value {
    let [ca, certificate, key] =
        [ca_certificate, &nodes.certificate, &nodes.key].map(|text| STANDARD.encode(text));
    json!({
        "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls",
        "metadata": { "name": name },
        "data": { "ca.crt": ca, "tls.crt": certificate, "tls.key": key },
    })
}

/// The CA in the Secret `name`. It may be that of a node that was faster.
fn authority(namespace: &Namespace, name: &str, cluster: &str) -> Result<Pem, String> {
    let new = Pem::of_new_authority(&format!("{cluster} CA")).map_err(|error| error.to_string())?;
    let data =
        json!({ "ca.crt": STANDARD.encode(new.certificate), "ca.key": STANDARD.encode(new.key) });
    namespace.create(Kind::SECRET, &json!({ "metadata": { "name": name }, "data": data }))?;

    let secret = namespace.get(Kind::SECRET, name)?.unwrap_or_default();
    let file = |file: &str| {
        let bytes = secret["data"][file].as_str().and_then(|it| STANDARD.decode(it).ok());
        let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
        text.ok_or_else(|| format!("the Secret {name} lacks {file}"))
    };
    Ok(Pem { certificate: file("ca.crt")?, key: file("ca.key")? })
}

/// All DNS names of the Services around a pod with this host name, such as
/// `balsa-0.balsa-headless.shop.svc.cluster.local`.
pub fn names_of_services(host: &str) -> Vec<String> {
    let labels: Vec<_> = host.trim_end_matches('.').split('.').collect();
    let [_, headless, domain @ ..] = &labels[..] else { return Vec::new() };
    let service = headless.trim_end_matches("-headless");

    let domains = (1..=domain.len()).map(|count| domain[..count].join("."));
    let names = domains.flat_map(|it| [format!("{service}.{it}"), format!("*.{headless}.{it}")]);
    names.chain([service.to_owned()]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_has_each_form_of_the_services_names() {
        let names = names_of_services("db-0.db-headless.shop.svc.corp.example.");
        for name in ["db", "db.shop", "db.shop.svc", "db.shop.svc.corp.example"] {
            assert!(names.contains(&name.into()), "{name}: {names:?}");
        }
        assert!(names.contains(&"*.db-headless.shop.svc.corp.example".into()), "{names:?}");
    }
}
