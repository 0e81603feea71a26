//! AWS Signature Version 4 for S3, in the `Authorization` header. Pure.

use std::collections::BTreeMap;

use aws_lc_rs::hmac;
use jiff::Timestamp;
use kontiki_base::digest::sha256_hex;
use kontiki_client::client::escape;

use super::credentials::Credentials;

/// A request as it is sent and signed.
pub(super) struct Request<'a> {
    pub(super) method: &'a str,
    /// From [`path`].
    pub(super) path: &'a str,
    /// From [`query`].
    pub(super) query: &'a str,
    /// By their names in lower case, with `host`.
    pub(super) headers: BTreeMap<&'static str, String>,
    /// From [`sha256_hex`].
    pub(super) body_hash: &'a str,
}

/// A path in its canonical form.
pub(super) fn path(plain: &str) -> String {
    plain.split('/').map(escape).collect::<Vec<_>>().join("/")
}

/// A query in its canonical form.
pub(super) fn query(pairs: &[(&str, &str)]) -> String {
    let pairs: BTreeMap<String, String> =
        pairs.iter().map(|(name, value)| (escape(name), escape(value))).collect();
    pairs.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join("&")
}

/// The request's headers, with those of the signature.
pub(super) fn sign(
    request: Request<'_>,
    credentials: &Credentials,
    region: &str,
    now: Timestamp,
) -> BTreeMap<&'static str, String> {
    let Request { method, path, query, mut headers, body_hash } = request;
    let time = now.strftime("%Y%m%dT%H%M%SZ").to_string();
    headers.insert("x-amz-content-sha256", body_hash.to_owned());
    headers.insert("x-amz-date", time.clone());
    headers.extend(credentials.session_token.clone().map(|token| ("x-amz-security-token", token)));
    let lines: String = headers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
    let names = headers.keys().copied().collect::<Vec<_>>().join(";");
    let canonical = [method, path, query, &lines, &names, body_hash].join("\n");
    let scope = format!("{}/{region}/s3/aws4_request", now.strftime("%Y%m%d"));
    let signed = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", sha256_hex(canonical.as_bytes()));
    // The key is derived with each part of the scope in turn, and then signs.
    let first = format!("AWS4{}", credentials.secret).into_bytes();
    let signature = scope.split('/').chain([signed.as_str()]).fold(first, |key, text| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes()).as_ref().to_vec()
    });
    let (id, signature) = (&credentials.id, hex::encode(&signature));
    let authorization = format!(
        "AWS4-HMAC-SHA256 Credential={id}/{scope}, SignedHeaders={names}, Signature={signature}"
    );
    headers.insert("authorization", authorization);
    headers
}

#[cfg(test)]
mod tests {
    use super::*;

    type Pairs = &'static [(&'static str, &'static str)];

    /// Signs with the key, bucket and time of the examples in the API reference of Amazon S3.
    fn signature(method: &str, key: &str, pairs: Pairs, headers: Pairs, body: &str) -> String {
        let credentials = Credentials {
            id: "AKIAIOSFODNN7EXAMPLE".to_owned(),
            secret: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".to_owned(),
            session_token: None,
        };
        let headers = headers.iter().chain(&[("host", "examplebucket.s3.amazonaws.com")]);
        let request = Request {
            method,
            path: &path(key),
            query: &query(pairs),
            headers: headers.map(|(name, value)| (*name, (*value).to_owned())).collect(),
            body_hash: &sha256_hex(body.as_bytes()),
        };
        let now = "2013-05-24T00:00:00Z".parse().unwrap();
        let signed = sign(request, &credentials, "us-east-1", now);
        let (start, signature) = signed["authorization"].split_once(", Signature=").unwrap();
        assert!(start.contains("=AKIAIOSFODNN7EXAMPLE/20130524/us-east-1/s3/aws4_request, "));
        signature.to_owned()
    }

    #[test]
    fn published_examples_have_their_signatures() {
        assert_eq!(
            signature("GET", "/test.txt", &[], &[("range", "bytes=0-9")], ""),
            "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41"
        );
        let headers = &[
            ("date", "Fri, 24 May 2013 00:00:00 GMT"),
            ("x-amz-storage-class", "REDUCED_REDUNDANCY"),
        ];
        assert_eq!(
            signature("PUT", "/test$file.text", &[], headers, "Welcome to Amazon S3."),
            "98ad721746da40c64f1a55b78f14c238d841ea1380cd77a1b5971af0ece108bd"
        );
        assert_eq!(
            signature("GET", "/", &[("lifecycle", "")], &[], ""),
            "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543"
        );
        assert_eq!(
            signature("GET", "/", &[("prefix", "J"), ("max-keys", "2")], &[], ""),
            "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7"
        );
    }
}
