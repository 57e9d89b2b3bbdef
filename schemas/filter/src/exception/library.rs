//! Recognises the stack frames of libraries and runtimes. Such frames do not identify a bug, because many unrelated
//! errors are raised in the same library.
//!
//! The file's path is enough for Python, JavaScript, Ruby, PHP, Go modules and Rust crates. Other frames, such as those
//! of the JVM and .NET, are checked against lists of package names. A library that is missing from the lists counts as
//! application code. Exceptions are named and grouped by their application frames, so the exception may then be named
//! after a line in the library. One bug may also be split into several groups, but different bugs are rarely merged.

/// Parts of the paths of runtimes and installed packages.
const PATHS: &str = "site-packages dist-packages /lib/python /lib64/python \\Lib\\ <frozen node_modules node: \
    /pkg/mod/ /vendor/ @v /rustc/ .cargo/ .cargo\\ .rustup/";

/// The packages and namespaces of the JVM, of .NET, and of common libraries for both.
const NAMESPACES: &str = "java javax jakarta jdk sun com.sun kotlin kotlinx scala groovy clojure akka play reactor \
    feign okhttp3 okio retrofit2 brave graphql kafka liquibase oracle zio cats ch.qos redis.clients software.amazon \
    com.amazonaws com.azure com.datastax com.fasterxml com.github.benmanes com.google com.ibm com.microsoft \
    com.mongodb com.mysql com.netflix com.rabbitmq com.squareup com.stripe com.zaxxer io.dropwizard io.grpc \
    io.github.resilience4j io.javalin io.jsonwebtoken io.ktor io.lettuce io.micrometer io.micronaut io.netty \
    io.opentelemetry io.quarkus io.r2dbc io.reactivex io.sentry io.smallrye io.undertow io.vertx net.bytebuddy \
    org.apache org.aspectj org.bouncycastle org.bson org.codehaus org.eclipse org.elasticsearch org.flywaydb \
    org.glassfish org.h2 org.hibernate org.jboss org.jdbi org.jetbrains org.jooq org.json org.jsoup org.junit \
    org.mariadb org.mybatis org.postgresql org.quartz org.redisson org.slf4j org.springframework org.sqlite \
    org.thymeleaf org.xnio org.yaml tools.jackson System Microsoft Amazon AutoMapper Azure Castle Confluent Dapper \
    FluentValidation Google Grpc Hangfire MassTransit MediatR MongoDB MySql MySqlConnector Newtonsoft NHibernate \
    Npgsql OpenTelemetry Polly RabbitMQ Serilog StackExchange Swashbuckle";

/// Fragments of the names of generated classes and methods. These names change each time the program starts.
const GENERATED: [&str; 5] = ["CGLIB$$", "$Proxy", "$$Lambda", "$HibernateProxy$", "lambda_method"];

/// Go's standard library, by the first element of a package's path.
const GO_PACKAGES: &str = "archive bufio bytes cmp compress container context crypto database encoding errors fmt \
    hash html image internal io iter log maps math mime net os panic path reflect regexp runtime slices sort strconv \
    strings sync syscall testing text time unicode";

/// The crates that appear in most Rust backtraces. The list is needed for backtraces that have no file paths.
const CRATES: &str = "std core alloc __rustc anyhow axum futures futures_util hyper rayon_core tokio tower tracing";

pub(super) fn has_path(path: &str) -> bool {
    PATHS.split(' ').any(|part| path.contains(part))
}

pub(super) fn has_ruby_path(path: &str) -> bool {
    ["/gems/", "/lib/ruby/", "vendor/", "<internal:"].iter().any(|part| path.contains(part))
}

/// Returns whether a fully qualified JVM or .NET method belongs to a library or to generated code.
pub(super) fn has_method(method: &str) -> bool {
    let is_in = |namespace| method.strip_prefix(namespace).is_some_and(|rest: &str| rest.starts_with('.'));
    NAMESPACES.split(' ').any(is_in) || GENERATED.iter().any(|part| method.contains(part))
}

pub(super) fn has_go_function(function: &str) -> bool {
    GO_PACKAGES.split(' ').any(|package| function.split(['/', '.']).next() == Some(package))
}

/// Returns whether a function in a Rust backtrace belongs to a library. A name without `::` is from the C library.
pub(super) fn has_rust_function(function: &str) -> bool {
    let name = function.trim_start_matches('<').split([':', '[']).next();
    !function.contains("::") || CRATES.split(' ').any(|known| name == Some(known))
}
