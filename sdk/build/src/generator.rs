//! The Rust code of a service: its trait, and the server that dispatches calls to it.

use std::fmt::Write;

use prost_build::{Method, Service, ServiceGenerator};
use protox::prost_reflect::DescriptorPool;

use crate::client;
use crate::names::Names;
use crate::table::{self, Table};

/// Called by prost-build for each service of each file, imported ones included.
pub(crate) struct Generator {
    pub(crate) table: Table,
    /// The full names of the services that get a client.
    pub(crate) called: Vec<String>,
    /// The content of the module's custom section.
    pub(crate) metadata: Vec<u8>,
    /// With the options that are extensions.
    pub(crate) pool: DescriptorPool,
    pub(crate) names: Names,
}

impl ServiceGenerator for Generator {
    fn generate(&mut self, service: Service, code: &mut String) {
        let separator = if service.package.is_empty() { "" } else { "." };
        let name = format!("{}{separator}{}", service.package, service.proto_name);
        let name = self.names.fill_in(&name);
        if self.called.contains(&name) {
            client::write(&service, &name, code);
        }
        // A service that is only imported is not served.
        let Some(rows) = self.table.service(&name) else { return };
        write_trait(&service, rows, code);
        write_server(&service, rows, &self.pool, code).expect("writing to a String cannot fail");
    }

    fn finalize_package(&mut self, _: &str, code: &mut String) {
        code.push_str(&format!(
            "#[allow(dead_code)]\nconst BALSA_MODULE: ::balsa_sdk::private::Module = \
             ::balsa_sdk::private::Module {{ services: {}, metadata: b\"{}\" }};\n",
            self.table.listing(),
            self.metadata.escape_ascii()
        ));
    }
}

fn write_trait(service: &Service, rows: &table::Service, code: &mut String) {
    service.comments.append_with_indent(0, code);
    code.push_str(&format!("pub trait {} {{\n", service.name));
    for (method, row) in service.methods.iter().zip(&rows.methods) {
        let context = row.kind.context();
        method.comments.append_with_indent(1, code);
        let input = match listens(method, row) {
            true => format!("::core::option::Option<{}>", method.input_type),
            false if collects(method) => format!("::std::vec::Vec<{}>", method.input_type),
            false => method.input_type.clone(),
        };
        let (sender, output) = if row.streaming {
            (format!(", out: &mut ::balsa_sdk::Sender<{}>", method.output_type), "()")
        } else {
            (String::new(), method.output_type.as_str())
        };
        code.push_str(&format!(
            "    fn {}({context}, request: {input}{sender}) \
             -> ::core::result::Result<{output}, ::balsa_sdk::Status>;\n",
            method.name
        ));
    }
    code.push_str("}\n");
}

/// Whether the method is a query with a stream of requests. It gets `None` without a new request.
fn listens(method: &Method, row: &table::Method) -> bool {
    row.streaming && method.client_streaming
}

/// Whether the method answers a stream of requests with one response. It gets all of them at once.
fn collects(method: &Method) -> bool {
    method.client_streaming && !method.server_streaming
}

/// The option `webhook` of the method at this position of a service.
pub(crate) fn webhook(pool: &DescriptorPool, service: &str, position: usize) -> Option<String> {
    let options = pool.get_service_by_name(service)?.methods().nth(position)?.options();
    let (_, own) = options.extensions().find(|(of, _)| of.full_name() == "balsa_v1.method")?;
    let name = own.as_message()?.get_field_by_name("webhook")?;
    name.as_str().filter(|name| !name.is_empty()).map(str::to_owned)
}

fn write_server(
    service: &Service,
    rows: &table::Service,
    pool: &DescriptorPool,
    code: &mut String,
) -> std::fmt::Result {
    let (service_name, full_name, first) = (&service.name, &rows.name, rows.first);
    writeln!(
        code,
        "/// Serves `{full_name}` with the methods of `T`, when `balsa_sdk::export!` lists it."
    )?;
    writeln!(code, "#[derive(Debug)]")?;
    if service_name == "Self_" {
        writeln!(code, "#[allow(non_camel_case_types)]")?;
    }
    // The parameter hides a trait of its own name.
    let bound = if service_name == "T" { "self::T" } else { service_name };
    writeln!(code, "pub struct {service_name}Server<T>(::core::marker::PhantomData<T>);")?;
    writeln!(code, "impl<T: {bound}> ::balsa_sdk::Service for {service_name}Server<T> {{")?;
    writeln!(code, "    const NAME: &'static str = {full_name:?};")?;
    writeln!(code, "    const MODULE: ::balsa_sdk::private::Module = BALSA_MODULE;")?;
    writeln!(code, "    const FIRST: u32 = {first};")?;
    writeln!(code, "    const METHODS: &'static [::balsa_sdk::Method] = &[")?;
    for row in &rows.methods {
        let table::Method { path, kind, streaming } = row;
        writeln!(code, "::balsa_sdk::Method {{")?;
        writeln!(
            code,
            "path: {path:?}, kind: ::balsa_sdk::Kind::{kind:?}, streaming: {streaming},"
        )?;
        writeln!(code, "}},")?;
    }
    writeln!(code, "    ];")?;
    if rows.methods.is_empty() {
        writeln!(code, "    #[allow(unused_variables)]")?;
    }
    writeln!(
        code,
        "    fn call(ctx: &mut ::balsa_sdk::Context, position: u32, input: ::balsa_sdk::Bytes)"
    )?;
    writeln!(
        code,
        "        -> ::core::result::Result<::balsa_sdk::Reply, ::balsa_sdk::Status> {{"
    )?;
    writeln!(code, "        match position {{")?;
    for (position, (method, row)) in service.methods.iter().zip(&rows.methods).enumerate() {
        // Nodes verify no call from another module.
        if let Some(sender) = webhook(pool, full_name, position) {
            let caller = format!("webhook:{sender}");
            let why = format!("only {caller} may call this method");
            writeln!(
                code,
                "{position} if ctx.caller().is_none_or(|caller| caller.name() != {caller:?}) => \
                 ::core::result::Result::Err(::balsa_sdk::Status::permission_denied({why:?})),"
            )?;
        }
        let name = &method.name;
        let (run, given) = match row.streaming {
            true if listens(method, row) => ("listen", "request, out"),
            true => ("stream", "request, out"),
            false if collects(method) => ("answer_all", "request"),
            false => ("answer", "request"),
        };
        // Behind an opaque pointer, a method stays a function of its own. So backtraces name it,
        // and its variables are on the stack only while it runs.
        let parameters = if row.streaming { "_, _, _" } else { "_, _" };
        let callee = format!("::core::hint::black_box::<fn({parameters}) -> _>(T::{name})");
        writeln!(
            code,
            "{position} => ::balsa_sdk::private::{run}(input, |{given}| {callee}(ctx, {given})),"
        )?;
    }
    writeln!(
        code,
        "            _ => ::core::result::Result::Err(::balsa_sdk::private::unknown_method()),"
    )?;
    writeln!(code, "        }}\n    }}\n}}")
}
