//! Certificates of X.509 version 1 with RSA keys, as the TLS guide of Apache RocketMQ makes them. Needs OpenSSL 3.

use std::{
    fs,
    process::{Command, Output},
};

use rocketmq_transport::test_support::{Authority, Issued};

/// Makes a certificate in the folder of `authority`, and adds its issuer to the root certificates there.
pub(crate) fn issue(authority: &Authority) -> Issued {
    let openssl = |arguments: &str| {
        let mut command = Command::new("openssl");
        let output = command.args(arguments.split_whitespace()).current_dir(authority.file("")).output();
        let Output { status, stdout, stderr } = output.expect("openssl is installed");
        let text = String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned();
        assert!(status.success(), "openssl {arguments}: {text}");
        text
    };
    // Before 3.2, a certificate without extensions has version 1.
    let version = if openssl("req -help").contains("-x509v1") { "-x509v1" } else { "-x509" };
    openssl("req -x509 -newkey rsa:2048 -nodes -subj /CN=issuer -keyout issuer.key -out issuer.pem");
    openssl(&format!(
        "req {version} -config /dev/null -newkey rsa:2048 -nodes -subj /CN=localhost \
         -CA issuer.pem -CAkey issuer.key -keyout v1.key -out v1.pem"
    ));
    assert!(openssl("x509 -in v1.pem -noout -text").contains("Version: 1 "));
    let roots = [authority.root(), authority.file("issuer.pem")].map(|file| fs::read(file).expect("a file"));
    fs::write(authority.root(), roots.concat()).expect("a file");
    Issued { certificate: authority.file("v1.pem"), key: authority.file("v1.key") }
}
