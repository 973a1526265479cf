//! A certificate of X.509 version 1 with an RSA key, as the TLS guide of Apache RocketMQ makes them.
//!
//! rcgen writes only version 3, so the files in `version_1/` come from OpenSSL 3.0. From 3.2 on, the second
//! command needs `-x509v1`. Their keys protect nothing.
//!
//! ```text
//! openssl req -x509 -days 36500 -newkey rsa:2048 -nodes -subj /CN=issuer -keyout issuer.key -out issuer.pem
//! openssl req -x509 -days 36500 -newkey rsa:2048 -nodes -subj /CN=localhost -keyout v1.key -out v1.pem \
//!     -config /dev/null -CA issuer.pem -CAkey issuer.key
//! ```

use std::fs;

use rocketmq_transport::test_support::{Authority, Issued};

/// Writes the certificate, its key and `issuer.key` to the folder of `authority`, and adds its issuer to the
/// root certificates there.
pub(crate) fn issue(authority: &Authority) -> Issued {
    let write = |name, text| {
        let path = authority.file(name);
        fs::write(&path, text).expect("a file");
        path
    };
    let roots = fs::read_to_string(authority.root()).expect("a file") + include_str!("version_1/issuer.pem");
    fs::write(authority.root(), roots).expect("a file");
    write("issuer.key", include_str!("version_1/issuer.key"));
    Issued {
        certificate: write("v1.pem", include_str!("version_1/v1.pem")),
        key: write("v1.key", include_str!("version_1/v1.key")),
    }
}
