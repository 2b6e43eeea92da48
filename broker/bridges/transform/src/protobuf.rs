//! Converts between Protobuf and its JSON mapping.

use crate::avro::{read_long, write_long};
use crate::{SchemaText, json};
use base64::prelude::{BASE64_STANDARD, Engine};
use prost::Message;
use prost_reflect::{DynamicMessage, MessageDescriptor, SerializeOptions};
use protox::file::{File, FileResolver, GoogleFileResolver};
use serde::{Serialize, Serializer};

const ROOT: &str = "$schema.proto";

#[derive(Debug)]
pub(crate) struct Protobuf {
    message: MessageDescriptor,
    /// Payloads start with the position of their message in the file.
    has_indexes: bool,
}

struct Files(Vec<(String, String)>);

struct Json(DynamicMessage);

impl Protobuf {
    pub(crate) fn compile(source: SchemaText<'_>) -> Result<Self, String> {
        let files = [&[(ROOT.to_owned(), source.text.to_owned())], source.references].concat();
        let mut compiler = protox::Compiler::with_file_resolver(Files(files));
        let pool = compiler.open_file(ROOT).map_err(|error| format!("{error:?}"))?.descriptor_pool();
        let file = pool.get_file_by_name(ROOT).ok_or("the schema is empty")?;
        let message = match source.message {
            None => file.messages().next().ok_or("the schema has no message")?,
            Some(name) => {
                let found = pool
                    .get_message_by_name(name)
                    .or_else(|| pool.get_message_by_name(&format!("{}.{name}", file.package_name())));
                found
                    .filter(|it| it.parent_file() == file)
                    .ok_or_else(|| format!("the schema has no message {name:?}"))?
            }
        };
        Ok(Self { message, has_indexes: source.id.is_some() })
    }

    pub(crate) fn encode(&self, json: &[u8], output: &mut Vec<u8>) -> Result<(), String> {
        match self.message.path() {
            _ if !self.has_indexes => {}
            [_, 0] => output.push(0),
            // A path alternates between field numbers and indexes.
            path => {
                write_long(path.len() as i64 / 2, output);
                path.iter().skip(1).step_by(2).for_each(|index| write_long((*index).into(), output));
            }
        }
        let message = DynamicMessage::deserialize(
            self.message.clone(),
            &mut serde_json::Deserializer::from_slice(json),
        );
        message.map_err(|error| error.to_string())?.encode(output).map_err(|error| error.to_string())
    }

    pub(crate) fn decode(&self, mut input: &[u8]) -> Result<Vec<u8>, String> {
        let message =
            if self.has_indexes { self.read_indexes(&mut input) } else { Some(self.message.clone()) };
        let message =
            DynamicMessage::decode(message.ok_or("the message indexes do not match the schema")?, input);
        json::write(&Json(message.map_err(|error| error.to_string())?))
    }

    fn read_indexes(&self, input: &mut &[u8]) -> Option<MessageDescriptor> {
        let mut next = || usize::try_from(read_long(input).ok()?).ok();
        let count = next()?;
        let outer = self.message.parent_file().messages().nth(if count == 0 { 0 } else { next()? })?;
        (1..count).try_fold(outer, |outer, _| outer.child_messages().nth(next()?))
    }
}

impl FileResolver for Files {
    fn open_file(&self, wanted: &str) -> Result<File, protox::Error> {
        let Some((_, text)) = self.0.iter().find(|(name, _)| name == wanted) else {
            return GoogleFileResolver::new().open_file(wanted);
        };
        // Confluent's serializers register a file descriptor in Base64, and some registries return it unchanged.
        let binary = BASE64_STANDARD
            .decode(text)
            .ok()
            .and_then(|bytes| File::decode_file_descriptor_proto(&bytes[..]).ok());
        let Some(file) = binary else { return File::from_source(wanted, text) };
        let mut descriptor = file.file_descriptor_proto().clone();
        descriptor.name = Some(wanted.to_owned());
        Ok(File::from_file_descriptor_proto(descriptor))
    }
}

impl Serialize for Json {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        let options = SerializeOptions::new()
            .use_proto_field_name(true)
            .skip_default_fields(false)
            .stringify_64_bit_integers(false);
        self.0.serialize_with_options(output, &options)
    }
}
