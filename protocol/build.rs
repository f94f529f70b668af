//! Generates the gRPC code if the feature `wire` is enabled. Does not need protoc.

fn main() {
    #[cfg(feature = "wire")]
    if let Err(error) = wire() {
        println!("cargo::error=the gRPC wire: {error}");
    }
}

#[cfg(feature = "wire")]
#[expect(
    clippy::disallowed_methods,
    reason = "a build script is a shell: it writes what it generates where cargo says"
)]
fn wire() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let mut compiler = protox::Compiler::new(["proto"])?;
    compiler.include_source_info(true).open_files([
        "featuregrid/v1/featuregrid.proto",
        "featuregrid/v1/admin.proto",
        "featuregrid/v1/activity.proto",
        "featuregrid/v1/explain.proto",
        "featuregrid/v1/health.proto",
        "featuregrid/v1/sinks.proto",
        "featuregrid/v1/sources.proto",
        "featuregrid/v1/status.proto",
        "featuregrid/v1/tables.proto",
        "featuregrid/peer/v1/peer.proto",
    ])?;

    let out = std::path::PathBuf::from(std::env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    std::fs::write(out.join("featuregrid.bin"), compiler.encode_file_descriptor_set())?;

    let mut builder = tonic_prost_build::configure().codec_path("crate::wire::codec::SliceCodec");
    // The messages that are also printed as JSON.
    for name in [
        "Description",
        "SourceDescription",
        "SourceField",
        "LookupDescription",
        "ViewDescription",
        "JoinedViewDescription",
        "JoinDescription",
        "TypedName",
        "ServiceDescription",
        "Metadata",
        "NamedMetadata",
        "SinkSummary",
        "TableSummary",
        "TableLoad",
        "DerivedSummary",
    ] {
        builder = builder.type_attribute(format!(".featuregrid.v1.{name}"), "#[derive(serde::Serialize)]");
    }

    // The fields that the JSON omits if they are empty.
    for name in ["TypedName.sequence", "SourceDescription.parent"] {
        let field = format!(".featuregrid.v1.{name}");
        builder = builder.field_attribute(field, r#"#[serde(skip_serializing_if = "String::is_empty")]"#);
    }
    for name in ["SourceDescription", "ViewDescription", "JoinedViewDescription", "TypedName", "ServiceDescription"] {
        let field = format!(".featuregrid.v1.{name}.metadata");
        builder = builder.field_attribute(field, r#"#[serde(skip_serializing_if = "Option::is_none")]"#);
    }
    builder = builder.field_attribute(
        ".featuregrid.v1.TableSummary.derived",
        r#"#[serde(skip_serializing_if = "Option::is_none")]"#,
    );
    for name in ["Description.entities", "Description.sinks", "SourceDescription.lookups"] {
        let field = format!(".featuregrid.v1.{name}");
        builder = builder.field_attribute(field, r#"#[serde(skip_serializing_if = "Vec::is_empty")]"#);
    }

    // The maps that are sorted by key.
    for map in
        ["GetStatusResponse.derived_sources", "Metadata.tags", "ApplyRequest.variables", "GetIdentityResponse.only"]
    {
        builder = builder.btree_map(format!(".featuregrid.v1.{map}"));
    }
    builder.compile_fds(compiler.file_descriptor_set())?;
    Ok(())
}
