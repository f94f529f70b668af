package featuregrid.client;

import com.google.protobuf.MessageLite;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.stream.Stream;

/**
 * A client of a cluster, with failover, hedging and discovery. Create one for the whole program.
 *
 * <p>Like a gRPC stub, a call ends with the deadline or the cancellation of the caller's {@link io.grpc.Context}.
 * Futures complete on threads of the client that do no I/O, so their dependent stages may block.
 */
public final class FeatureGridClient implements FeatureStore, AutoCloseable {
    static final System.Logger LOG = System.getLogger("featuregrid.client");

    private final ClientThreads threads = new ClientThreads();
    private final ReplyDecoder decoder = new ReplyDecoder();
    private final NodePool nodes;
    private final CallHeaders headers;
    private final Duration timeout;

    private FeatureGridClient(Builder settings) {
        var connector = new Connector(
                settings.ca, settings.certificate, settings.key, settings.tlsName, settings.token != null);
        nodes = new NodePool(settings.addresses, connector, threads, settings.timing);
        headers = new CallHeaders(settings.token, settings.traceparent);
        timeout = settings.timeout;
        if (settings.discover) {
            threads.execute(new Discovery(nodes, headers, threads, settings.timing));
        }
    }

    /** A builder whose defaults come from the environment. */
    public static Builder builder() {
        return new Builder(System.getenv(), Timing.DEFAULT);
    }

    @Override
    public Batch read(ReadRequest request) {
        Layout known = decoder.knownLayout(request.selection());
        return decoder.read(start(request, known).await(), request, known);
    }

    @Override
    public CompletableFuture<Batch> readAsync(ReadRequest request) {
        Layout known = decoder.knownLayout(request.selection());
        return future(start(request, known), reply -> decoder.read(reply, request, known));
    }

    @Override
    public PushResult push(PushRequest request) {
        ClusterCall call = start(Rpc.PUSH, request.message(), request.settings());
        return decoder.push(call.await(), request);
    }

    @Override
    public CompletableFuture<PushResult> pushAsync(PushRequest request) {
        return future(start(Rpc.PUSH, request.message(), request.settings()), reply -> decoder.push(reply, request));
    }

    /** Fails the calls that are running, and releases all connections and threads. */
    @Override
    public void close() {
        nodes.close();
        threads.close();
    }

    /** The addresses of the known nodes, in the order in which the next call tries them. */
    public List<String> addresses() {
        return nodes.inOrder().stream().map(Node::address).toList();
    }

    @Override
    public String toString() {
        return "FeatureGridClient" + addresses();
    }

    private ClusterCall start(ReadRequest request, Layout known) {
        var message = request.message().toBuilder().setKnownLayout(known.id());
        return start(Rpc.READ, message.build(), request.settings());
    }

    private ClusterCall start(Rpc rpc, MessageLite message, CallSettings settings) {
        return new ClusterCall(nodes, rpc, message, Objects.requireNonNullElse(settings.timeout(), timeout))
                .start(() -> headers.traced(settings));
    }

    private <T> CompletableFuture<T> future(ClusterCall call, Function<byte[], T> decode) {
        // Unlike `thenApplyAsync`, this leaves the event loop also after a failure.
        CompletableFuture<T> result =
                call.reply.handleAsync((reply, error) -> decode.apply(call.reply.join()), threads);
        result.whenComplete((value, error) -> {
            if (!call.reply.isDone()) {
                call.cancel();
            }
        });
        return result;
    }

    /** The settings of a client. */
    public static final class Builder {
        private final Timing timing;
        private List<String> addresses;
        private Path ca;
        private Path certificate;
        private Path key;
        private String tlsName;
        private Supplier<String> token;
        private Supplier<String> traceparent;
        private Duration timeout = Duration.ofSeconds(1);
        private boolean discover = true;

        Builder(Map<String, String> environment, Timing timing) {
            this.timing = timing;
            Function<String, Optional<String>> variable =
                    name -> Optional.ofNullable(environment.get(name)).filter(it -> !it.isEmpty());
            addresses(variable.apply("FEATUREGRID_ADDRESS").orElse("127.0.0.1:7450"));
            ca = variable.apply("FEATUREGRID_TLS__CA").map(Path::of).orElse(null);
            certificate =
                    variable.apply("FEATUREGRID_TLS__CERTIFICATE").map(Path::of).orElse(null);
            key = variable.apply("FEATUREGRID_TLS__KEY").map(Path::of).orElse(null);
            tlsName = variable.apply("FEATUREGRID_TLS__NAME").orElse("featuregrid");
            variable.apply("FEATUREGRID_TOKEN").ifPresent(this::token);
        }

        /** HOST:PORT of nodes, also with commas. Default: FEATUREGRID_ADDRESS, or 127.0.0.1:7450. */
        public Builder addresses(String... addresses) {
            return addresses(List.of(addresses));
        }

        /** See {@link #addresses(String...)}. */
        public Builder addresses(List<String> addresses) {
            this.addresses = addresses.stream()
                    .flatMap(it -> Stream.of(it.split(",")))
                    .map(String::strip)
                    .toList();
            return this;
        }

        /** The PEM file of the certificate authority, which turns TLS on. Default: FEATUREGRID_TLS__CA. */
        public Builder ca(Path file) {
            ca = Objects.requireNonNull(file);
            return this;
        }

        /** PEM files. Defaults: FEATUREGRID_TLS__CERTIFICATE and FEATUREGRID_TLS__KEY. */
        public Builder clientCertificate(Path certificate, Path key) {
            this.certificate = certificate;
            this.key = key;
            return this;
        }

        /** The DNS name in the certificates of nodes. Default: FEATUREGRID_TLS__NAME, or {@code featuregrid}. */
        public Builder tlsName(String name) {
            tlsName = Objects.requireNonNull(name);
            return this;
        }

        /** An API token, a JWT or {@code file:PATH}. It needs TLS or loopback. Default: FEATUREGRID_TOKEN. */
        public Builder token(String token) {
            this.token = token.isEmpty() ? null : () -> token;
            return this;
        }

        /** A function that returns the token. Each call runs it on the calling thread, so it should cache. */
        public Builder token(Supplier<String> token) {
            this.token = Objects.requireNonNull(token);
            return this;
        }

        /** A file with the token, which is read for each call. */
        public Builder tokenFile(Path file) {
            return token(CallHeaders.FILE_PREFIX + file.toAbsolutePath());
        }

        /** A function that returns the W3C trace context of the calling thread, or null. */
        public Builder traceparent(Supplier<String> traceparent) {
            this.traceparent = traceparent;
            return this;
        }

        /** The time for a call, including connecting and failover. Default: one second. */
        public Builder timeout(Duration timeout) {
            this.timeout = Objects.requireNonNull(timeout);
            return this;
        }

        /** Whether to also use the other members of the cluster. Turn it off behind a proxy or a tunnel. */
        public Builder discover(boolean discover) {
            this.discover = discover;
            return this;
        }

        /** Does not wait for a node. A wrong setting throws {@link FeatureGridException.InvalidRequest}. */
        public FeatureGridClient build() {
            return new FeatureGridClient(this);
        }
    }
}
