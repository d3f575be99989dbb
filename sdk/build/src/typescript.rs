//! The file `proto.ts` of a module in TypeScript: types, and the names of messages and methods. It
//! has no codec, since the runtime reads the module's descriptors.

mod names;
mod web;

use std::collections::BTreeSet;
use std::fmt::{self, Write};
use std::path::{Path, PathBuf};

use prost::encoding::string;
use prost_types::field_options::JsType;
use protox::prost_reflect::{
    EnumDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, MethodDescriptor,
    ServiceDescriptor, Syntax,
};

use crate::error::{Error, mistake};
use crate::project::{Files, Settings};
use crate::{Compiled, generator, table};
use names::{Names, members, property};

/// What a project's `.proto` files compile to.
#[derive(Debug)]
pub struct Generated {
    /// The types and services.
    pub code: String,
    /// The same for clients. It follows a constant `descriptors`, which has those in base64.
    pub web: String,
    /// A `FileDescriptorSet` of all files.
    pub descriptors: Vec<u8>,
    /// The section `balsa.module`, without what the module's code declares.
    pub metadata: Vec<u8>,
    /// The files whose services are not served, though no setting says so.
    pub overlooked: Vec<PathBuf>,
}

/// Compiles the folder `proto` of a project. The other arguments are from its `package.json`.
pub fn generate(
    project: &Path,
    (name, version): (&String, &String),
    settings: &toml::Table,
) -> Result<Generated, Error> {
    let compile = || {
        let settings =
            Settings::of(settings).map_err(|why| mistake(format!("package.json: {why}")))?;
        let folder = project.join("proto");
        let Files { served, overlooked } = Files::find(&folder, &settings)?;
        let served: Vec<_> = served.iter().map(|file| folder.join(file)).collect();
        Ok((Compiled::new(&settings, &served, &[folder])?, overlooked, settings))
    };
    let (compiled, overlooked, settings) = compile().map_err(|error: Error| {
        let text = error.to_string().replace("[package.metadata.balsa]", "\"balsa\"");
        mistake(text.replace("Cargo.toml", "package.json"))
    })?;
    let code = Code { names: Names::of(&compiled), compiled: &compiled };
    for message in compiled.pool.all_messages().filter(|it| code.names.has(it.full_name())) {
        names::check_fields(&message)?;
    }
    let web = web::Web(&code).to_string();
    let code = code.to_string();
    let Compiled { mut metadata, all, .. } = compiled;
    string::encode(2, settings.name.as_ref().unwrap_or(name), &mut metadata);
    string::encode(3, version, &mut metadata);
    let descriptors = all.encode(&BTreeSet::new());
    Ok(Generated { code, web, descriptors, metadata, overlooked })
}

struct Code<'a> {
    compiled: &'a Compiled,
    names: Names,
}

impl fmt::Display for Code<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Compiled { pool, table, called, .. } = self.compiled;
        writeln!(out, "import * as $ from \"balsa-sdk/generated\";")?;
        for values in pool.all_enums().filter(|it| self.names.has(it.full_name())) {
            self.enumeration(&values, out)?;
        }
        for message in pool.all_messages().filter(|it| self.names.has(it.full_name())) {
            self.message(&message, out)?;
        }
        for service in pool.services() {
            let is_served = table.service(service.full_name()).is_some();
            if is_served {
                self.service(&service, "", "service", out)?;
            }
            if called.iter().any(|name| name == service.full_name()) {
                self.service(&service, if is_served { "$Client" } else { "" }, "client", out)?;
            }
        }
        Ok(())
    }
}

impl Code<'_> {
    fn enumeration(&self, values: &EnumDescriptor, out: &mut impl Write) -> fmt::Result {
        let (file, name) = (values.parent_file(), self.names.get(values.full_name()));
        writeln!(out, "\n{}export enum {name} {{", comment(&file, values.path(), ""))?;
        for (value, name) in values.values().zip(members(values)) {
            writeln!(out, "{}  {name} = {},", comment(&file, value.path(), "  "), value.number())?;
        }
        writeln!(out, "}}")
    }

    fn message(&self, message: &MessageDescriptor, out: &mut impl Write) -> fmt::Result {
        let (file, full_name) = (message.parent_file(), message.full_name());
        let name = self.names.get(full_name);
        writeln!(out, "\n{}export interface {name} {{", comment(&file, message.path(), ""))?;
        if message.fields().len() == 0 {
            // An empty interface would accept anything.
            writeln!(out, "  [field: string]: never;")?;
        }
        self.fields(message, out)?;
        writeln!(out, "}}\nexport const {name} = /* @__PURE__ */ $.message<{name}>({full_name:?});")
    }

    fn fields(&self, message: &MessageDescriptor, out: &mut impl Write) -> fmt::Result {
        let file = message.parent_file();
        let is_plain =
            |it: &FieldDescriptor| it.containing_oneof().is_none_or(|it| it.is_synthetic());
        for field in message.fields().filter(is_plain) {
            let (comment, name) = (comment(&file, field.path(), "  "), property(field.name()));
            writeln!(out, "{comment}  {name}{};", self.annotation(&field))?;
        }
        for oneof in message.oneofs().filter(|it| !it.is_synthetic()) {
            writeln!(out, "{}  {}:", comment(&file, oneof.path(), "  "), property(oneof.name()))?;
            for field in oneof.fields() {
                let (case, value) = (names::camel(field.name()), self.value(&field));
                writeln!(out, "    | {{ case: {case:?}; value: {value} }}")?;
            }
            writeln!(out, "    | {{ case: undefined; value?: undefined }};")?;
        }
        Ok(())
    }

    /// What follows the name of a field outside a oneof.
    fn annotation(&self, field: &FieldDescriptor) -> String {
        match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                let key = self.value(&entry.map_entry_key_field());
                let key = if key == "number" { key } else { "string" };
                format!(": {{ [key: {key}]: {} }}", self.value(&entry.map_entry_value_field()))
            }
            _ if field.is_list() => format!(": {}[]", self.value(field)),
            Kind::Message(message) => {
                let is_wrapper = message.parent_file().name() == "google/protobuf/wrappers.proto";
                let wrapped = message.get_field(1).filter(|_| is_wrapper);
                format!("?: {}", self.value(wrapped.as_ref().unwrap_or(field)))
            }
            _ if field.supports_presence() && field.parent_file().syntax() == Syntax::Proto3 => {
                format!("?: {}", self.value(field))
            }
            _ => format!(": {}", self.value(field)),
        }
    }

    /// The type of a single value.
    fn value(&self, field: &FieldDescriptor) -> &str {
        match field.kind() {
            Kind::Bool => "boolean",
            Kind::String => "string",
            Kind::Bytes => "Uint8Array",
            Kind::Double | Kind::Float => "number",
            Kind::Int32 | Kind::Uint32 | Kind::Sint32 | Kind::Fixed32 | Kind::Sfixed32 => "number",
            Kind::Int64 | Kind::Uint64 | Kind::Sint64 | Kind::Fixed64 | Kind::Sfixed64 => {
                match &field.field_descriptor_proto().options {
                    Some(options) if options.jstype() == JsType::JsString => "string",
                    _ => "bigint",
                }
            }
            Kind::Enum(values) => self.names.get(values.full_name()),
            Kind::Message(message)
                if message.full_name() == "google.protobuf.Struct"
                    && field.parent_message().full_name() != "google.protobuf.Value" =>
            {
                "$.JsonObject"
            }
            Kind::Message(message) => self.names.get(message.full_name()),
        }
    }

    fn service(
        &self,
        service: &ServiceDescriptor,
        suffix: &str,
        function: &str,
        out: &mut impl Write,
    ) -> fmt::Result {
        let (file, full_name) = (service.parent_file(), service.full_name());
        let name = self.names.get(full_name);
        write!(out, "\n{}export const {name}{suffix} = ", comment(&file, service.path(), ""))?;
        writeln!(out, "/* @__PURE__ */ $.{function}({full_name:?}, {{")?;
        for method in service.methods() {
            let (name, kind) = (method.name(), self.kind(&method));
            let [input, output] =
                [method.input(), method.output()].map(|it| self.names.get(it.full_name()));
            let webhook = generator::webhook(&self.compiled.pool, full_name, method.index());
            let options = webhook.map(|it| format!(", {{ webhook: {it:?} }}")).unwrap_or_default();
            write!(out, "{}  {}: ", comment(&file, method.path(), "  "), names::method(&method))?;
            writeln!(out, "$.method({name:?}, {kind:?}, {input}, {output}{options}),")?;
        }
        writeln!(out, "}});")
    }

    fn kind(&self, method: &MethodDescriptor) -> &'static str {
        // The pool lacks the `queries` of the settings.
        let (file, mut files) = (method.parent_file(), self.compiled.descriptors.file.iter());
        let service = method.parent_service();
        let options = files
            .find(|it| it.name() == file.name())
            .and_then(|file| file.service.iter().find(|it| it.name() == service.name()))
            .and_then(|service| service.method[method.index()].options.as_ref());
        let is_query = table::Kind::of(options) == table::Kind::Query;
        match (method.is_client_streaming(), method.is_server_streaming(), is_query) {
            (false, false, true) => "query",
            (false, false, false) | (true, true, false) => "command",
            (false, true, _) => "stream",
            (true, true, true) => "listen",
            (true, false, true) => "queryOfAll",
            (true, false, false) => "commandOfAll",
        }
    }
}

/// The comment before a definition, as whole lines of JSDoc. Google's are too long.
fn comment(file: &FileDescriptor, path: &[i32], indent: &str) -> String {
    let info = file.file_descriptor_proto().source_code_info.iter();
    let info = info.filter(|_| !file.name().starts_with("google/"));
    let place = info.flat_map(|it| &it.location).find(|it| it.path == path);
    let text = place.map(|it| it.leading_comments().replace("*/", "*\\/")).unwrap_or_default();
    // The compiler would obey `@ts-expect-error`.
    let text = text.replace("@ts-", "\\@ts-");
    match &text.trim().lines().map(str::trim).collect::<Vec<_>>()[..] {
        [] => String::new(),
        [line] => format!("{indent}/** {line} */\n"),
        lines => {
            let lines = lines.iter().map(|it| format!("{indent} * {it}").trim_end().to_owned());
            format!("{indent}/**\n{}\n{indent} */\n", lines.collect::<Vec<_>>().join("\n"))
        }
    }
}
