# All settings of `featuregrid serve` with their defaults. `featuregrid config show` prints this file.
#
# Put only the settings that you change into a file of your own, and name it with --config or FEATUREGRID_CONFIG.
# Precedence: flags, environment variables, your file, defaults. The variable of `section.key` is FEATUREGRID_SECTION__KEY,
# for example FEATUREGRID_NODE__MEMORY_BUDGET for node.memory_budget. `featuregrid config show --effective` prints the values
# in force and where each was set. `~` means: not set.

node:
  # The definitions: sources, views and feature services. Required.
  # Range: path to a YAML file, or to a folder of them. Default: not set. Flag: --definitions.
  definitions: ~

  # Values for variables in the definitions. These values override those from node.vars.
  # Range: NAME=VALUE, one per line. Default: not set. Flag: --var.
  var: ~

  # Files with values for variables in the definitions. Later files override earlier ones.
  # Range: paths to YAML files, one per line. Default: not set. Flag: --vars.
  vars: ~

  # Apply only the objects that belong to one owner (team). The definition files specify the owner. Other owners' objects are left
  # unchanged when the node starts.
  # Range: true or false. Default: false. Flag: --only.
  only: false

  # This node's data folder, which contains its caches. If Kafka is not used, the folder also contains the log. The object store
  # is kept there unless you set store.url. Dead letters are kept there unless you set kafka.dead_letters. The folder is created
  # if it is missing, and only one process can use it at a time. Required.
  # Range: path to a folder. Default: not set. Flag: --data.
  data: ~

  # Number of key ranges in a new cluster. Ranges are the unit of placement, ownership and snapshots. Later changes to this
  # setting are ignored, with a warning. To increase the number, run `featuregrid ranges split`.
  # Range: a power of two, 1 to 16384. Default: 256. Flag: --ranges.
  ranges: 256

  # Number of shards, which are the workers that process this node's ranges in parallel. Defaults to four per core, and never
  # exceeds the number of ranges. The number of shards does not affect feature values, and may differ between nodes and across
  # restarts.
  # Range: 1 to 16384. Default: not set. Flag: --shards.
  shards: ~

  # Memory that the whole process may use. Defaults to the memory of the container or machine. Queues and caches are sized
  # according to this limit. At 70% of the limit, the node evicts more entities to disk. At 85%, it pauses ingest. Set a limit if
  # the node shares a machine with other processes.
  # Range: a size of at least 256MiB, for example 16GiB. Unit: bytes, KiB, MiB or GiB. Default: not set. Flag: --memory-limit.
  memory_limit: ~

  # Limit for entity state in memory. At 75% of the limit, the least recently used entities are evicted to disk (see
  # node.disk_budget). An evicted entity is reloaded when a record or a read needs it. When the limit is reached, the node stops
  # consuming events until there is room, but still answers reads.
  # Range: `half` (of node.memory_limit), or a size of at least 1 byte, for example 8GiB. Unit: bytes, KiB, MiB or GiB. Default:
  # half. Flag: --memory-budget.
  memory_budget: half

  # Disk limit for the caches in node.data. The space is split equally between evicted entities and copies of snapshots. The
  # copies reduce downloads from the bucket after a restart. Both caches can be rebuilt. If the disk is full, the node stops
  # writing to the caches and keeps entities in memory.
  # Range: `half` (of the free disk space at startup), `off`, or a size of at least 1 byte, for example 50GiB. Unit: bytes, KiB,
  # MiB or GiB. Default: half. Flag: --disk-budget.
  disk_budget: half

  # How long to keep events in the local log when Kafka is not used, measured from each event's log timestamp. An event is always
  # kept until snapshots, sinks and the event history have processed it. For a row that was pushed to a table, the retention
  # period starts only when the row is replaced or deleted.
  # Range: 1s to 36500d, or forever. Default: forever. Flag: --log-keep.
  log_keep: forever

  # How long to keep dead letters in node.data, measured from each record's log timestamp. A dead-letter topic has its own
  # retention in Kafka.
  # Range: 1s to 36500d, or forever. Default: forever. Flag: --dead-letters-keep.
  dead_letters_keep: forever

  # Read one partition to its end before starting the next. This mode is slower, and exists only to test that the reading order
  # does not affect feature values.
  # Range: true or false. Default: false. Flag: --one-partition-after-the-other.
  one_partition_after_the_other: false

  # Run in drill mode, which tests a backup while production keeps running. The node's object store must be a fresh copy that no
  # production node has used. The node reads the topics, but writes nothing to Kafka or to any sink, and communicates only with
  # other nodes in drill mode.
  # Range: true or false. Default: false. Flag: --drill.
  drill: false

  # Name of this node, unique in the cluster. A node keeps its identity as long as it keeps its name, even if its address changes.
  # The default name combines the machine's host name with the port from gossip.listen.
  # Range: a name. Default: not set. Flag: --name.
  name: ~

  # Availability zone of this node. The replicas of a range are placed in different zones where possible.
  # Range: a name. Default: not set. Flag: --zone.
  zone: ~

  # Relative share of ranges that this node owns: a node of weight 2 owns twice as many as a node of weight 1.
  # Range: 1 to 1000. Default: 1. Flag: --weight.
  weight: 1

gossip:
  # Address for UDP and TCP traffic between nodes. Use `off` for a single node. All nodes in a cluster must use the same
  # store.url, topics and gossip.keys.
  # Range: HOST:PORT, or off. Default: off. Flag: --gossip.
  listen: off

  # Host name or address that other nodes use to reach this node. Defaults to the host in gossip.listen. If that host is 0.0.0.0,
  # the default is the local address that is used to reach the first seed.
  # Range: a host name or an address. Default: not set. Flag: --advertise.
  advertise: ~

  # Nodes to contact first; they provide the addresses of the other nodes. You can give a single DNS name that resolves to several
  # nodes, such as the name of a headless Kubernetes service.
  # Range: a comma-separated list of HOST:PORT. Default: not set. Flag: --seeds.
  seeds: ~

  # Keys that encrypt traffic between nodes. The first key is used to encrypt, and all keys are used to decrypt. To rotate the
  # key, change this setting on all nodes three times: first to `OLD,NEW`, then to `NEW,OLD`, and finally to `NEW`. Changes to a
  # key file take effect without a restart. Keys are never printed. This setting has no flag, because command lines are visible to
  # other users of the machine.
  # Range: a comma-separated list of 32-byte keys in base64, or file:PATH. Default: not set.
  keys: ~

  # Run without gossip.keys. Any process that can reach the port can then join the cluster. Intended for testing on a single
  # machine.
  # Range: true or false. Default: false. Flag: --insecure.
  insecure: false

  # How quickly an unresponsive node is considered down: after 0.5 to 1 s with `fast`, or after 2 to 3 s with `mid`. Use `mid` for
  # machines or networks that often stall.
  # Range: fast or mid. Default: fast. Flag: --gossip-profile.
  profile: fast

  # Replication factor: the number of nodes that hold each range, including its owner. The other nodes can take over if the owner
  # fails. The value must be the same on all nodes. If the cluster has fewer nodes than this number, every node holds all ranges.
  # Range: 1 to 7. Default: 2. Flag: --copies.
  copies: 2

store:
  # Object store for the control log, leases, manifests, snapshots and event history; shared by all nodes of a cluster. If it is
  # not set, a folder in node.data is used. At each startup, the node checks that the store supports conditional writes, and
  # refuses to use a store that does not.
  # Range: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX, or file:///FOLDER. Default: not set. Flag: --store.
  url: ~

  # Endpoint of an S3-compatible server outside AWS. If no endpoint is set, the node checks the environment variables
  # AWS_ENDPOINT_URL_S3 and AWS_ENDPOINT_URL.
  # Range: http://HOST:PORT or https://HOST:PORT. Default: not set. Flag: --store-endpoint.
  endpoint: ~

  # Region of an S3 bucket. Defaults to AWS_REGION. If that variable is not set, the node uses the region of the AWS profile or
  # instance (or us-east-1, if a custom endpoint is set). There is no setting for credentials. The node looks for them in this
  # order: the environment, the profile (AWS_PROFILE), the pod's role (web identity) and the instance role.
  # Range: name of a region. Default: not set. Flag: --store-region.
  region: ~

  # Put the bucket name in the request path instead of in the host name. With `auto`, path-style requests are used if an endpoint
  # is set.
  # Range: auto, true or false. Default: auto. Flag: --store-path-style.
  path_style: auto

  # Server-side encryption of new objects: the bucket's default, S3-managed keys (AES256), or a KMS key (aws:kms).
  # Range: bucket, AES256 or aws:kms. Default: bucket. Flag: --store-sse.
  sse: bucket

  # KMS key to use when store.sse is aws:kms. If it is not set, the AWS managed key for S3 is used.
  # Range: id, alias or ARN of a key. Default: not set. Flag: --store-kms-key.
  kms_key: ~

  # Whether bucket requests, including requests for credentials, go through an HTTP proxy. With `env`, the node uses HTTPS_PROXY,
  # HTTP_PROXY and NO_PROXY. In that case, add your cloud's metadata service to NO_PROXY.
  # Range: off or env. Default: off. Flag: --store-proxy.
  proxy: off

  # Interval between snapshots of a range. After a crash, the records since the last snapshot are replayed from the log. A shorter
  # interval means fewer records to replay, but more requests to the store.
  # Range: 1s to 1h. Default: 60s. Flag: --snapshot-interval.
  snapshot_interval: 60s

  # Age at which obsolete snapshot parts (those that a newer snapshot has replaced) are deleted. An erasure is not complete until
  # these parts have been deleted. The cleanup of these parts and other old objects runs every 10 minutes. If this setting is less
  # than 10 minutes, it is also used as the cleanup interval.
  # Range: 5s to 1d. Default: 1h. Flag: --garbage-age.
  garbage_age: 1h

  # Price list that `featuregrid status` uses to estimate the cost of S3 requests.
  # Range: us-east-1 (S3 Standard in that region) or off. Default: us-east-1. Flag: --store-prices.
  prices: us-east-1

history:
  # Interval at which new events are written to store.url as Parquet files. This event history lets training sets use events that
  # the topic no longer retains. To write the files, the node reads the topic a second time. If store.url is not set, nothing is
  # written.
  # Range: 1s to 1h, or off. Default: 5m. Flag: --history-every.
  every: 5m

  # How long to keep event history files, based on the date in their path.
  # Range: 1d to 36500d, or forever. Default: forever. Flag: --history-keep.
  keep: forever

  # How long to wait after a day ends before merging each partition's files for that day. During the merge, other tools that read
  # the files may briefly see duplicate rows. Has no effect if history.every is off.
  # Range: 1h to 36500d, or off. Default: off. Flag: --history-compact-after.
  compact_after: off

backfill:
  # Maximum number of records per second that this node reads for a backfill or an import. If no limit is set, a backfill uses the
  # CPU time left over from reads and live ingest.
  # Range: 1 to 1000000000. Default: not set. Flag: --backfill-rate.
  rate: ~

  # Initial delay between repairs of a derived source. A repair is an automatic backfill that replaces approximate lookup results.
  # If new approximate results keep appearing, the delay keeps doubling, up to 6h. With `off`, the affected values stay flagged
  # until you run `apply --refill`.
  # Range: 1s to 6h, or off. Default: 1m. Flag: --backfill-repair.
  repair: 1m

  # Average number of repairs that the cluster may run per day. Any unused allowance carries over, up to a total of 8 repairs. For
  # a long repair, every 15 minutes of running time counts as one repair.
  # Range: 1 to 1000000. Default: 4. Flag: --repairs-per-day.
  repairs_per_day: 4

serve:
  # Address of the gRPC API, which the command-line tools also use.
  # Range: HOST:PORT; port 0 selects a free port. Default: 127.0.0.1:7450. Flag: --listen.
  listen: 127.0.0.1:7450

  # Address of Feast's HTTP API (`online_store: {type: remote}`). If the default address is in use, the node logs a warning and
  # disables the endpoint. If an address that you set is in use, the node does not start.
  # Range: HOST:PORT, or off. Default: 127.0.0.1:6566. Flag: --feast.
  feast: 127.0.0.1:6566

  # Accept events at POST /events/SOURCE, for example from Pub/Sub or Amazon Data Firehose. This endpoint uses the same port as
  # serve.feast. Without access control, anyone who can reach that port can push events.
  # Range: true or false. Default: false. Flag: --http-events.
  http_events: false

  # Address that serves the Prometheus endpoint /metrics and the probes /livez and /readyz. If the address is already in use, the
  # node behaves as described for serve.feast.
  # Range: HOST:PORT, or off. Default: 127.0.0.1:9464. Flag: --metrics.
  metrics: 127.0.0.1:9464

  # Maximum number of running or queued reads on this node. Further reads are refused immediately, and their clients try another
  # node. A large request counts as several reads.
  # Range: 1 to 65536. Default: 4096. Flag: --max-reads.
  max_reads: 4096

  # Allows the node to serve stale state if the brokers or a source are unavailable when it starts. The value is the maximum age
  # of that state. A read can override this limit with `max_staleness`. While the brokers are unavailable, the node reports that
  # it is ready, provided that its state is within this limit.
  # Range: 1s to 36500d, or off. Default: off. Flag: --outage-staleness.
  outage_staleness: off

tls:
  # CA certificates used to verify nodes and clients. Setting this enables mutual TLS, both between nodes and for gRPC clients.
  # Command-line tools read the tls settings from the environment, or from the file that FEATUREGRID_CONFIG points to. You can
  # replace the certificate and key files at any time. After one second, new connections use the new files. Feast's API and
  # /metrics use TLS only if access.file is also set. If you set tls.ca without access.file, Feast's API would be unencrypted, so
  # it is off by default. To turn it on, set serve.feast explicitly.
  # Range: path to a PEM file. Default: not set. Flag: --tls-ca.
  ca: ~

  # Certificate chain of this node or client: its own certificate first, then the intermediate ones.
  # Range: path to a PEM file; needs tls.key. Default: not set. Flag: --tls-certificate.
  certificate: ~

  # Private key for tls.certificate.
  # Range: path to a PEM file. Default: not set. Flag: --tls-key.
  key: ~

  # DNS name in the certificates of all nodes. Nodes and clients verify a node's certificate against this name instead of the
  # node's address.
  # Range: a host name. Default: featuregrid. Flag: --tls-name.
  name: featuregrid

  # Whether gRPC clients must present a certificate. With `optional`, a client can use an API token or a JWT instead. Nodes always
  # present certificates to each other.
  # Range: required or optional (optional needs access.file). Default: required. Flag: --tls-clients.
  clients: required

access:
  # File with the JWT issuers, API tokens and grants that control access to the client ports. The file is reloaded every second.
  # Without it, every caller has full access.
  # Range: path to a YAML file. Default: not set. Flag: --access.
  file: ~

  # Destination of the audit log. The audit log records all refused calls, and all calls that require the define, operate or erase
  # role. If the node cannot write to the audit file, it refuses calls that require these roles. You can rotate the file at any
  # time by renaming it.
  # Range: log, off, or the path to a file; needs access.file. Default: log. Flag: --access-audit.
  audit: log

  # Accept credentials without TLS on non-loopback addresses. Use this for a node behind a proxy that terminates TLS.
  # Range: true or false. Default: false. Flag: --access-insecure.
  insecure: false

  # Folder that contains the Kubernetes service account's `token` and `ca.crt` files. The node uses these files to fetch the keys
  # for any JWT issuer that has `kubernetes: true`.
  # Range: path to a folder. Default: /var/run/secrets/kubernetes.io/serviceaccount. Flag: --access-service-account.
  service_account: /var/run/secrets/kubernetes.io/serviceaccount

  # API token or JWT that command-line tools send to a node. The token is sent only over TLS or to a loopback address. Defaults to
  # FEATUREGRID_TOKEN. Nodes do not use this setting.
  # Range: the token, or file:PATH. Default: not set.
  token: ~

console:
  # Address of the web console. If tls.ca is set, the console is off unless you set this address. If the address is already in
  # use, the node behaves as described for serve.feast.
  # Range: HOST:PORT, or off. Default: 127.0.0.1:7480. Flag: --console.
  listen: 127.0.0.1:7480

  # Roles that the console may use. Without the operate role, the console shows no entity keys or records. With `auto`, the
  # console has the read, define and operate roles if it listens on a loopback address. On any other address, it has only the read
  # role.
  # Range: auto, or a comma-separated list of roles (read, define, operate). Default: auto. Flag: --console-roles.
  roles: auto

  # Host names that browsers may use to reach the console, in addition to localhost and IP addresses.
  # Range: host names, separated by commas. Default: not set. Flag: --console-hosts.
  hosts: ~

health:
  # Sampling rate for feature health monitoring: the number of served rows per view that each node samples.
  # Range: ROWS/s, all or off. Default: 100/s. Flag: --health-sample.
  sample: 100/s

  # Which values to sample for feature health when an event is pushed: those from before the event, or those from after it. Choose
  # the values that your models use as inputs.
  # Range: before or after. Default: before. Flag: --health-push.
  push: before

  # Interval at which a node stores its profiles (the distributions of the values that it has served), and reads the other nodes'
  # profiles.
  # Range: 1s to 1h. Default: 5m. Flag: --health-every.
  every: 5m

  # How long to keep feature health profiles.
  # Range: 1d to 36500d. Default: 14d. Flag: --health-keep.
  keep: 14d

  # Population stability index above which a feature is considered to have drifted.
  # Range: a number above 0. Default: 0.25. Flag: --health-drift.
  drift: 0.25

schema_registry:
  # URL of a Confluent-compatible schema registry, for Avro and Protobuf records that have a schema id. Apicurio's URL ends in
  # /apis/ccompat/v7. All nodes of a cluster must use the same registry. The first time the registry returns a schema for an id,
  # that schema is saved in the object store. The saved schema never changes.
  # Range: an http:// or https:// URL without a password. Default: not set. Flag: --schema-registry.
  url: ~

  # User name or API key for HTTP basic authentication.
  # Range: a name; needs schema_registry.password_file. Default: not set. Flag: --schema-registry-user.
  user: ~

  # File with the password or API secret. It is read for each request, so you can replace it at any time.
  # Range: path to a file. Default: not set. Flag: --schema-registry-password-file.
  password_file: ~

  # File with a bearer token, to use instead of a user name and password. The file is read for each request, so you can replace it
  # at any time.
  # Range: path to a file. Default: not set. Flag: --schema-registry-token-file.
  token_file: ~

  # HTTP proxy for requests to the registry. The variables HTTP_PROXY and HTTPS_PROXY are not used.
  # Range: http://HOST:PORT or http://USER:PASSWORD@HOST:PORT. Default: not set.
  proxy: ~

  # CA certificates used to verify the registry. If no file is set, the system's CA certificates are used.
  # Range: path to a PEM file. Default: not set. Flag: --schema-registry-ca.
  ca: ~

kafka:
  # Bootstrap servers. If they are not set, the node uses a local log file in node.data, and you add events with `featuregrid
  # push`.
  # Range: a comma-separated list of HOST:PORT. Default: not set. Flag: --brokers.
  brokers: ~

  # Settings for the node's Kafka consumers and producers, using librdkafka's names. Secrets are never printed. Settings from the
  # configuration file, the environment and flags are merged. For example, a password can come from FEATUREGRID_KAFKA__SETTINGS
  # while the other settings come from the configuration file. To read sasl.password or sasl.oauthbearer.client.secret from a
  # separate file, use the value file:PATH. That file is reread every second.
  # Range: a YAML map (set a value to `~` to remove that setting), or one NAME=VALUE per line. Default: not set. Flag:
  # --kafka-setting.
  settings: ~

  # Topic for dead-letter records; created if it is missing. If no topic is set, dead letters are written to a file in node.data.
  # Range: name of a topic; needs kafka.brokers. Default: not set. Flag: --dead-letters.
  dead_letters: ~

  # Consumer group to which the node commits the offsets of its snapshots, so that monitoring tools show the lag. No consumer
  # joins the group, and the node does not read these offsets. If Kafka uses ACLs, the node needs READ permission on the group.
  # Range: auto (featuregrid-PROJECT), name of a group, or off. Default: auto. Flag: --kafka-group.
  group: auto

sinks:
  # Memory per sink for records that are waiting for a model or a destination. When the buffer is full, further events wait in the
  # log.
  # Range: a size. Unit: bytes, KiB, MiB or GiB. Default: 64MiB. Flag: --sink-buffer.
  buffer: 64MiB

  # How long to keep the Parquet files that sinks write to the object store, based on the date in their path.
  # Range: 1d to 36500d, or forever. Default: forever. Flag: --sink-keep-files.
  keep_files: forever

  # How long to keep sink dead letters. Expired dead letters can no longer be replayed.
  # Range: 1d to 36500d, or forever. Default: forever. Flag: --sink-keep-dead-letters.
  keep_dead_letters: forever

# The addresses behind the `connection` of a sink or a model. Variables: FEATUREGRID_CONNECTIONS__NAME__KEY.
# URLs, passwords, tokens and settings are never printed.
# connections:
#   NAME:
#     url: ~       # http://, https://, redis://, rediss:// or kafka://HOST:PORT,HOST:PORT; for tables, s3://, gs://, az:// or file://.
#     user: ~      # User name for HTTP basic authentication or for Redis.
#     password: ~  # The user's password, or file:PATH.
#     token: ~     # For HTTP and gRPC: a bearer token, or file:PATH.
#     ca: ~        # PEM file with the CA certificates to trust instead of the system's.
#     proxy: ~     # For HTTP and gRPC: a proxy, as http://HOST:PORT or http://USER:PASSWORD@HOST:PORT.
#     headers: ~   # For HTTP and gRPC: headers to add to every request, as NAME=VALUE, one per line. Use file:PATH to read one value, or the whole list, from a file.
#     cluster: ~   # Whether the URL points to a Redis cluster.
#     settings: ~  # For Kafka: librdkafka settings as NAME=VALUE, one per line.
