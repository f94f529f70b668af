//! The settings of the section `store`.

use featuregrid_protocol::time::Span;

use super::{FlagGroup, SettingFlag, SettingKind, SettingSpec};

pub(super) const SETTINGS: &[SettingSpec] = &[
    SettingSpec {
        name: "store.url",
        kind: SettingKind::Store,
        default: None,
        meaning: "Object store for the control log, leases, manifests, snapshots and event history; shared by all \
            nodes of a cluster. If it is not set, a folder in node.data is used. At each startup, the node checks that \
            the store supports conditional writes, and refuses to use a store that does not.",
        range: "s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX, or file:///FOLDER",
        flag: Some(SettingFlag {
            name: "--store",
            value_name: "URL",
            group: FlagGroup::Store,
            help: "Object store: s3://BUCKET/PREFIX (also gs:// and az://) or file:///FOLDER",
        }),
    },
    SettingSpec {
        name: "store.endpoint",
        kind: SettingKind::Endpoint,
        default: None,
        meaning: "Endpoint of an S3-compatible server outside AWS. If no endpoint is set, the node checks the \
            environment variables AWS_ENDPOINT_URL_S3 and AWS_ENDPOINT_URL.",
        range: "http://HOST:PORT or https://HOST:PORT",
        flag: Some(SettingFlag {
            name: "--store-endpoint",
            value_name: "URL",
            group: FlagGroup::Store,
            help: "Endpoint of an S3-compatible server other than AWS",
        }),
    },
    SettingSpec {
        name: "store.region",
        kind: SettingKind::Text,
        default: None,
        meaning: "Region of an S3 bucket. Defaults to AWS_REGION. If that variable is not set, the node uses the \
            region of the AWS profile or instance (or us-east-1, if a custom endpoint is set). There is no setting for \
            credentials. The node looks for them in this order: the environment, the profile (AWS_PROFILE), the pod's \
            role (web identity) and the instance role.",
        range: "name of a region",
        flag: Some(SettingFlag {
            name: "--store-region",
            value_name: "REGION",
            group: FlagGroup::Store,
            help: "Region of the bucket",
        }),
    },
    SettingSpec {
        name: "store.path_style",
        kind: SettingKind::OneOf(&["auto", "true", "false"]),
        default: Some("auto"),
        meaning: "Put the bucket name in the request path instead of in the host name. With `auto`, path-style \
            requests are used if an endpoint is set.",
        range: "auto, true or false",
        flag: Some(SettingFlag {
            name: "--store-path-style",
            value_name: "WHEN",
            group: FlagGroup::Store,
            help: "Path-style requests: true, false, or auto (true with --store-endpoint)",
        }),
    },
    SettingSpec {
        name: "store.sse",
        kind: SettingKind::OneOf(&["bucket", "AES256", "aws:kms"]),
        default: Some("bucket"),
        meaning: "Server-side encryption of new objects: the bucket's default, S3-managed keys (AES256), or a KMS \
            key (aws:kms).",
        range: "bucket, AES256 or aws:kms",
        flag: Some(SettingFlag {
            name: "--store-sse",
            value_name: "HOW",
            group: FlagGroup::Store,
            help: "Server-side encryption: bucket (use the bucket's default), AES256 or aws:kms",
        }),
    },
    SettingSpec {
        name: "store.kms_key",
        kind: SettingKind::Text,
        default: None,
        meaning: "KMS key to use when store.sse is aws:kms. If it is not set, the AWS managed key for S3 is used.",
        range: "id, alias or ARN of a key",
        flag: Some(SettingFlag {
            name: "--store-kms-key",
            value_name: "KEY",
            group: FlagGroup::Store,
            help: "KMS key for --store-sse aws:kms",
        }),
    },
    SettingSpec {
        name: "store.proxy",
        kind: SettingKind::OneOf(&["off", "env"]),
        default: Some("off"),
        meaning: "Whether bucket requests, including requests for credentials, go through an HTTP proxy. With `env`, \
            the node uses HTTPS_PROXY, HTTP_PROXY and NO_PROXY. In that case, add your cloud's metadata service to \
            NO_PROXY.",
        range: "off or env",
        flag: Some(SettingFlag {
            name: "--store-proxy",
            value_name: "HOW",
            group: FlagGroup::Store,
            help: "Proxy for buckets: off, or env to use HTTPS_PROXY, HTTP_PROXY and NO_PROXY",
        }),
    },
    SettingSpec {
        name: "store.snapshot_interval",
        kind: SettingKind::Duration(Span::seconds(1), Span::seconds(3600)),
        default: Some("60s"),
        meaning: "Interval between snapshots of a range. After a crash, the records since the last snapshot are \
            replayed from the log. A shorter interval means fewer records to replay, but more requests to the store.",
        range: "1s to 1h",
        flag: Some(SettingFlag {
            name: "--snapshot-interval",
            value_name: "INTERVAL",
            group: FlagGroup::Serve,
            help: "Interval between snapshots of a range",
        }),
    },
    SettingSpec {
        name: "store.garbage_age",
        kind: SettingKind::Duration(Span::seconds(5), Span::seconds(86_400)),
        default: Some("1h"),
        meaning: "Age at which obsolete snapshot parts (those that a newer snapshot has replaced) are deleted. An \
            erasure is not complete until these parts have been deleted. The cleanup of these parts and other old \
            objects runs every 10 minutes. If this setting is less than 10 minutes, it is also used as the cleanup \
            interval.",
        range: "5s to 1d",
        flag: Some(SettingFlag {
            name: "--garbage-age",
            value_name: "AGE",
            group: FlagGroup::Serve,
            help: "Age at which replaced snapshot parts are deleted",
        }),
    },
    SettingSpec {
        name: "store.prices",
        kind: SettingKind::OneOf(&["us-east-1", "off"]),
        default: Some("us-east-1"),
        meaning: "Price list that `featuregrid status` uses to estimate the cost of S3 requests.",
        range: "us-east-1 (S3 Standard in that region) or off",
        flag: Some(SettingFlag {
            name: "--store-prices",
            value_name: "REGION",
            group: FlagGroup::Serve,
            help: "S3 price list that `featuregrid status` uses to estimate costs, or off",
        }),
    },
];
