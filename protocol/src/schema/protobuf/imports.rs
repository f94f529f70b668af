//! Supplies the Protobuf compiler with a schema, its references and the files that registries take for granted.

use prost_reflect::FileDescriptor;
use protox::file::{File, FileResolver, GoogleFileResolver};
use protox::{Compiler, Error};

use crate::schema::SchemaDocument;

/// The file name of the schema in error messages.
const MAIN: &str = "schema";

pub(super) fn compile(document: &SchemaDocument) -> Result<FileDescriptor, String> {
    let mut compiler = Compiler::with_file_resolver(DocumentFiles(document.clone()));
    // Only the debug form has line and column.
    compiler.open_file(MAIN).map_err(|error| format!("{error:?}"))?;
    let file = compiler.descriptor_pool().get_file_by_name(MAIN);
    file.filter(|file| file.messages().len() > 0).ok_or_else(|| "it has no message".to_owned())
}

struct DocumentFiles(SchemaDocument);

impl FileResolver for DocumentFiles {
    fn open_file(&self, name: &str) -> Result<File, Error> {
        if name == MAIN {
            return text_or_descriptor(name, &self.0.content);
        }
        GoogleFileResolver::new().open_file(name).or_else(|not_found| {
            match self.0.references.iter().find(|(reference, _)| reference == name) {
                Some((_, content)) => text_or_descriptor(name, content),
                None => File::from_source(name, &format!("syntax = 'proto3'; {}", implied(name).ok_or(not_found)?)),
            }
        })
    }
}

fn text_or_descriptor(name: &str, content: &[u8]) -> Result<File, Error> {
    File::from_source(name, &String::from_utf8_lossy(content)).or_else(|error| {
        let Ok(file) = File::decode_file_descriptor_proto(content) else { return Err(error) };
        let mut descriptor = file.file_descriptor_proto().clone();
        descriptor.name = Some(name.to_owned());
        Ok(File::from_file_descriptor_proto(descriptor))
    })
}

/// Confluent's serializers do not register these imports as references.
fn implied(name: &str) -> Option<&'static str> {
    Some(match name {
        "confluent/meta.proto" => {
            "package confluent; import 'google/protobuf/descriptor.proto';
            message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3; }
            extend google.protobuf.FileOptions { Meta file_meta = 1088; }
            extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
            extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
            extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
            extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }"
        }
        "confluent/type/decimal.proto" | "confluent/types/decimal.proto" => {
            "package confluent.type; message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }"
        }
        "google/type/date.proto" => {
            "package google.type; message Date { int32 year = 1; int32 month = 2; int32 day = 3; }"
        }
        "google/type/timeofday.proto" => {
            "package google.type;
            message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }"
        }
        "google/type/money.proto" => {
            "package google.type; message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }"
        }
        "google/type/latlng.proto" => {
            "package google.type; message LatLng { double latitude = 1; double longitude = 2; }"
        }
        _ => return None,
    })
}
