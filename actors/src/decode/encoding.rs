//! Decodes the values of fields that declare an `encoding`.

use std::borrow::Cow;

use base64::Engine as _;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use featuregrid_protocol::plan::{FieldEncoding, FieldKind, FieldPlan, RecordPart};
use featuregrid_protocol::schema::{SchemaId, uuid_text};
use serde::Deserialize;

use super::field::{DecodedField, decimal_text};

const ANY_PADDING: GeneralPurposeConfig =
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
static BASE64: [GeneralPurpose; 2] =
    [GeneralPurpose::new(&STANDARD, ANY_PADDING), GeneralPurpose::new(&URL_SAFE, ANY_PADDING)];

/// How Debezium writes a `NUMERIC` column that declares no scale.
#[derive(Deserialize)]
struct VariableScaleDecimal {
    scale: i16,
    value: String,
}

/// Returns the decoded value, or `None` if the value needs no decoding because it is null, empty or already a number.
#[must_use]
pub fn decode_encoded(value: &DecodedField<'_>, field: &FieldPlan) -> Option<DecodedField<'static>> {
    let encoding = field.rules.encoding?;
    if encoding.is_uuid() {
        return uuid(value, field);
    }

    let bytes = match value {
        DecodedField::Text(text) if !text.is_empty() => match bytes_of(text, encoding) {
            Some(bytes) => bytes,
            None => return Some(DecodedField::invalid(text.as_bytes())),
        },
        // A value that JSON encodes as base64 arrives as raw bytes in Avro and Protobuf.
        DecodedField::Bytes(bytes) if !bytes.is_empty() => Cow::Borrowed(*bytes),
        // For example, `{"scale": 2, "value": "BOI="}` has the bytes of 1250, and becomes `1250e-2`.
        DecodedField::Composite(json) if field.scale().is_some() && json.starts_with('{') => {
            let VariableScaleDecimal { scale, value: unscaled } = serde_json::from_str(json).ok()?;
            let digits = decimal_text(&bytes_of(&unscaled, encoding)?, 0);
            return Some(DecodedField::Number(format!("{digits}e{}", -i32::from(scale)).into()));
        }
        _ => return None,
    };

    if field.kind == Some(FieldKind::Text) {
        return Some(DecodedField::Bytes(&bytes).into_owned());
    }

    // Hexadecimal numbers are unsigned. A leading zero byte keeps them positive in two's complement.
    let signed = if encoding == FieldEncoding::Hex { Cow::Owned([&[0], &*bytes].concat()) } else { bytes };
    Some(DecodedField::Number(decimal_text(&signed, field.scale().unwrap_or(0)).into()))
}

/// Formats 16 bytes as a UUID. A UUID that is already text, as in an event file, is accepted too.
fn uuid(value: &DecodedField<'_>, field: &FieldPlan) -> Option<DecodedField<'static>> {
    // A whole key or header is raw bytes, which arrive as text if they happen to be valid UTF-8. The path of a whole
    // key is empty, and the path of a whole header is only its name.
    let is_raw = matches!((field.from, field.path.len()), (RecordPart::Key, 0) | (RecordPart::Headers, 1));
    let uuid_bytes = match value {
        DecodedField::Missing | DecodedField::Null | DecodedField::Invalid(_) => return None,
        DecodedField::Bytes(bytes) => (*bytes).try_into().ok(),
        // The schema id parser is reused because it reads the text form of a UUID.
        DecodedField::Text(text) => match SchemaId::parse(text) {
            Some(SchemaId::Guid(bytes)) => Some(bytes),
            _ if field.rules.encoding == Some(FieldEncoding::UuidBase64) => base64_uuid(text),
            _ if is_raw => text.as_bytes().try_into().ok(),
            _ => None,
        },
        _ => None,
    };

    Some(match (uuid_bytes, value) {
        (Some(bytes), _) => DecodedField::Text(uuid_text(bytes).into()),
        (None, DecodedField::Bytes(bytes)) => DecodedField::invalid(bytes),
        (None, other) => DecodedField::invalid(other.text().unwrap_or_default().as_bytes()),
    })
}

pub(super) fn base64_uuid(text: &str) -> Option<[u8; 16]> {
    (*bytes_of(text, FieldEncoding::Base64)?).try_into().ok()
}

pub(super) fn bytes_of(text: &str, encoding: FieldEncoding) -> Option<Cow<'_, [u8]>> {
    match encoding {
        FieldEncoding::Binary | FieldEncoding::Uuid => Some(text.as_bytes().into()),
        FieldEncoding::Base64 | FieldEncoding::UuidBase64 => {
            BASE64.iter().find_map(|engine| engine.decode(text).ok()).map(Cow::Owned)
        }
        FieldEncoding::Hex => {
            let digits = text.strip_prefix("0x").or(text.strip_prefix("0X")).unwrap_or(text);
            // Pair the digits from the right, so that an odd count gets an implicit leading zero.
            let pairs = digits.as_bytes().rchunks(2).rev();
            let bytes = pairs.map(|pair| {
                pair.iter().try_fold(0u8, |high, digit| Some(high << 4 | char::from(*digit).to_digit(16)? as u8))
            });
            bytes.collect::<Option<Vec<u8>>>().map(Cow::Owned)
        }
    }
}
