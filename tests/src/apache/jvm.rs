//! The arguments of all Java processes.

use std::{fs, io, path::Path};

/// Arguments with which Java starts quickly, logs nothing, and keeps its files in `home`.
pub(crate) fn arguments(home: &Path, class_path: &str) -> io::Result<Vec<String>> {
    let quick = QUICK_JVM.iter().map(|&argument| argument.to_owned());
    Ok(quick.chain(quiet(home, class_path)?).collect())
}

/// Arguments with which Java runs with default settings, but logs nothing and keeps its files in `home`.
/// Writes the configuration of the logs there.
pub(crate) fn quiet(home: &Path, class_path: &str) -> io::Result<Vec<String>> {
    fs::create_dir_all(home.join("conf"))?;
    for quiet in [QUIET_BROKER, QUIET_NAME_SERVER] {
        fs::write(home.join(quiet), QUIET)?;
    }
    let (home, quiet) = (home.display(), home.join(QUIET_BROKER));
    let own = [
        format!("-Duser.home={home}"),
        format!("-Djava.io.tmpdir={home}"),
        format!("-Drmq.logback.configurationFile={}", quiet.display()),
        format!("-Dlogback.configurationFile={}", quiet.display()),
        "-cp".to_owned(),
        class_path.to_owned(),
    ];
    Ok(FIXED.iter().map(|&argument| argument.to_owned()).chain(own).collect())
}

/// The options with which a short-lived Java process needs the least processor time.
pub(crate) const QUICK_JVM: [&str; 5] = [
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-XX:MetaspaceSize=128m",
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
];

const FIXED: [&str; 9] = [
    "-XX:-UsePerfData",
    "-Drocketmq.client.logUseSlf4j=true",
    // A process that is still loading its classes can miss the default of 3 s.
    "-Dcom.rocketmq.remoting.client.connect.timeout=30000",
    // Netty loads native code and uses `Unsafe`, and Java would warn of both.
    "--enable-native-access=ALL-UNNAMED",
    "--sun-misc-unsafe-memory-access=allow",
    // Version 4 needs these options to unmap files.
    "--add-exports=java.base/jdk.internal.ref=ALL-UNNAMED",
    "--add-exports=java.base/sun.nio.ch=ALL-UNNAMED",
    "--add-opens=java.base/java.nio=ALL-UNNAMED",
    "--add-opens=java.base/sun.nio.ch=ALL-UNNAMED",
];

/// Version 4 reads the files with these names, version 5 the file in the property.
const QUIET_BROKER: &str = "conf/logback_broker.xml";
const QUIET_NAME_SERVER: &str = "conf/logback_namesrv.xml";

const QUIET: &str = r#"<configuration>
  <statusListener class="ch.qos.logback.core.status.NopStatusListener"/>
  <root level="OFF"/>
</configuration>
"#;
