//! Runs the fuzz targets of the record formats and their schemas on seeded input, because the fuzzer itself is not part of CI.

#[path = "../fuzz/payloads.rs"]
mod payloads;
#[path = "../fuzz/schemas.rs"]
mod schemas;

#[test]
fn record_formats_and_schemas_take_arbitrary_bytes() {
    // Tags, lengths and delimiters get further than uniform bytes.
    const BYTES: &[u8] = b"\0\0\0\0\0\0\x01\x02\x02\x04\x0a\x1a\x2a\x32\x3a\x4a\x80\xff,,\"a";
    let mut state = 1_u64;
    let mut draw = |below: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) as usize % below
    };
    for _ in 0..500 {
        let bytes: Vec<u8> = (0..draw(12)).map(|_| BYTES[draw(BYTES.len())]).collect();
        for variants in [&payloads::AVRO, &payloads::PROTOBUF, &payloads::CSV] {
            payloads::decode(variants, &bytes);
        }
        schemas::compile(&[draw(256) as u8, draw(128) as u8]);
        schemas::compile(&bytes);
    }
}
