//! An issuer of JSON Web Tokens for tests: signing keys, and a server on this machine that publishes them.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{SystemTime, UNIX_EPOCH};

use data_encoding::BASE64URL_NOPAD;
use ring::rand::SystemRandom;
use ring::rsa::PublicKeyComponents;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair,
    RSA_PKCS1_SHA256, RSA_PKCS1_SHA384, RSA_PKCS1_SHA512, RSA_PSS_SHA256, RSA_PSS_SHA384, RSA_PSS_SHA512, RsaKeyPair,
};
use serde_json::{Value, json};
use tls::{Authority, ServerTls, Usage, Validity};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;

/// The issuer and the audience of all tokens.
pub(crate) const ISSUER: &str = "https://id.example";
pub(crate) const AUDIENCE: &str = "tasks";

/// A signing key with its id and its algorithm.
pub(crate) struct SigningKey {
    pub(crate) id: String,
    pub(crate) algorithm: &'static str,
    pair: Pair,
}

enum Pair {
    Rsa(Box<RsaKeyPair>),
    Ec(EcdsaKeyPair),
    Ed(Ed25519KeyPair),
}

impl SigningKey {
    /// A new key. All RSA keys are the same, because their generation takes seconds.
    pub(crate) fn new(id: &str, algorithm: &'static str) -> SigningKey {
        let random = SystemRandom::new();
        let curve =
            if algorithm == "ES384" { &ECDSA_P384_SHA384_FIXED_SIGNING } else { &ECDSA_P256_SHA256_FIXED_SIGNING };
        let pair = match algorithm {
            "ES256" | "ES384" => {
                let pkcs8 = EcdsaKeyPair::generate_pkcs8(curve, &random).expect("a new key");
                Pair::Ec(EcdsaKeyPair::from_pkcs8(curve, pkcs8.as_ref(), &random).expect("a key"))
            }
            "EdDSA" => {
                let pkcs8 = Ed25519KeyPair::generate_pkcs8(&random).expect("a new key");
                Pair::Ed(Ed25519KeyPair::from_pkcs8(pkcs8.as_ref()).expect("a key"))
            }
            _ => Pair::Rsa(Box::new(
                RsaKeyPair::from_pkcs8(include_bytes!("../../testdata/keys/rsa.p8")).expect("a key"),
            )),
        };
        SigningKey { id: id.into(), algorithm, pair }
    }

    /// The public key as a JWK.
    pub(crate) fn jwk(&self) -> Value {
        let encode = |bytes: &[u8]| BASE64URL_NOPAD.encode(bytes);
        let mut jwk = match &self.pair {
            Pair::Rsa(pair) => {
                let PublicKeyComponents::<Vec<u8>> { n, e } = pair.public().into();
                json!({"kty": "RSA", "n": encode(&n), "e": encode(&e)})
            }
            Pair::Ec(pair) => {
                let point = &pair.public_key().as_ref()[1..];
                let (x, y) = point.split_at(point.len() / 2);
                json!({"kty": "EC", "crv": format!("P-{}", x.len() * 8), "x": encode(x), "y": encode(y)})
            }
            Pair::Ed(pair) => json!({"kty": "OKP", "crv": "Ed25519", "x": encode(pair.public_key().as_ref())}),
        };
        jwk["kid"] = json!(self.id);
        jwk
    }

    /// A token with this header and these claims.
    pub(crate) fn sign(&self, header: &Value, claims: &Value) -> String {
        let message = unsigned(header, claims);
        let random = SystemRandom::new();
        let signature = match &self.pair {
            Pair::Rsa(pair) => {
                let mut signature = vec![0; pair.public().modulus_len()];
                let encoding: &dyn ring::signature::RsaEncoding = match self.algorithm {
                    "RS384" => &RSA_PKCS1_SHA384,
                    "RS512" => &RSA_PKCS1_SHA512,
                    "PS256" => &RSA_PSS_SHA256,
                    "PS384" => &RSA_PSS_SHA384,
                    "PS512" => &RSA_PSS_SHA512,
                    _ => &RSA_PKCS1_SHA256,
                };
                pair.sign(encoding, &random, message.as_bytes(), &mut signature).expect("a signature");
                signature
            }
            Pair::Ec(pair) => pair.sign(&random, message.as_bytes()).expect("a signature").as_ref().to_vec(),
            Pair::Ed(pair) => pair.sign(message.as_bytes()).as_ref().to_vec(),
        };
        format!("{message}.{}", BASE64URL_NOPAD.encode(&signature))
    }

    /// A valid token with these claims in addition to those that every token needs. `null` removes a claim.
    pub(crate) fn token(&self, claims: &Value) -> String {
        self.sign(&json!({"alg": self.algorithm, "kid": self.id, "typ": "JWT"}), &with_claims(claims))
    }
}

/// The first two parts of a token.
pub(crate) fn unsigned(header: &Value, claims: &Value) -> String {
    let encode = |part: &Value| BASE64URL_NOPAD.encode(part.to_string().as_bytes());
    format!("{}.{}", encode(header), encode(claims))
}

/// The claims of a valid token of tenant `acme`, changed by `claims`.
pub(crate) fn with_claims(claims: &Value) -> Value {
    let mut all = json!({"iss": ISSUER, "aud": AUDIENCE, "sub": "ann", "tid": "acme", "exp": now() + 600});
    for (name, value) in claims.as_object().expect("claims are an object") {
        all[name] = value.clone();
    }
    all.as_object_mut().expect("an object").retain(|_, value| !value.is_null());
    all
}

/// The current time in seconds since 1970.
pub(crate) fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("it is later than 1970").as_secs()
}

/// An HTTP server that publishes key sets, until the end of the test. Its responses can change at any time.
#[derive(Clone)]
pub(crate) struct KeyServer {
    origin: String,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// Whole responses by path. `None`: the server reads the request and does not answer.
    responses: BTreeMap<String, Option<Vec<u8>>>,
    /// Texts that the head of a request must contain.
    required: Vec<String>,
    /// The heads of the requests so far.
    requests: Vec<String>,
}

impl KeyServer {
    /// Starts a server that publishes these keys at `/keys`.
    pub(crate) async fn start(keys: &[&SigningKey]) -> KeyServer {
        let server = KeyServer::listen(None).await;
        server.publish(keys);
        server
    }

    /// Starts a server with HTTPS, and writes the certificate of its authority to `ca_file`.
    pub(crate) async fn start_encrypted(ca_file: &Path) -> KeyServer {
        let validity = Validity { from: -1, to: 2 };
        let authority = Authority::new("keys", validity).expect("an authority");
        std::fs::write(ca_file, &authority.own().certificate).expect("it is written");
        let own = authority.issue(&["127.0.0.1"], Usage::Server, validity).expect("a certificate");
        let tls = ServerTls::new(own.certificate.as_bytes(), own.key.as_bytes(), None).expect("they fit");
        KeyServer::listen(Some(tls)).await
    }

    /// Starts a server with HTTPS whose certificate is an authority, as that of `openssl req -x509`, and writes it to
    /// `ca_file`.
    pub(crate) async fn start_self_signed(ca_file: &Path) -> KeyServer {
        let mut params = rcgen::CertificateParams::new(["127.0.0.1".into()]).expect("an address");
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let key = rcgen::KeyPair::generate().expect("a new key");
        let certificate = params.self_signed(&key).expect("a certificate").pem();
        std::fs::write(ca_file, &certificate).expect("it is written");
        let tls = ServerTls::new(certificate.as_bytes(), key.serialize_pem().as_bytes(), None).expect("they fit");
        KeyServer::listen(Some(tls)).await
    }

    async fn listen(tls: Option<ServerTls>) -> KeyServer {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let scheme = if tls.is_some() { "https" } else { "http" };
        let origin = format!("{scheme}://{}", listener.local_addr().expect("an address"));
        let server = KeyServer { origin, state: Arc::default() };
        let shared = server.clone();
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.expect("a connection");
                match &tls {
                    None => drop(tokio::spawn(shared.clone().respond(stream))),
                    Some(tls) => {
                        drop(tls.accept(stream).await.map(|stream| tokio::spawn(shared.clone().respond(stream))))
                    }
                }
            }
        });
        server
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("it is free")
    }

    /// The URL of a path.
    pub(crate) fn url(&self, path: &str) -> String {
        format!("{}{path}", self.origin)
    }

    /// Publishes the discovery document of the issuer at `path`, and returns the issuer.
    pub(crate) fn announce(&self, path: &str) -> String {
        let document = json!({"issuer": self.url(path), "jwks_uri": self.url("/keys")}).to_string();
        let place = format!("{}/.well-known/openid-configuration", path.trim_end_matches('/'));
        self.set(&place, Some(&response("200 OK", &document)));
        self.url(path)
    }

    /// Refuses requests whose head lacks one of these texts.
    pub(crate) fn require(&self, texts: &[&str]) {
        self.state().required = texts.iter().map(|text| (*text).to_owned()).collect();
    }

    /// Replaces the published keys.
    pub(crate) fn publish(&self, keys: &[&SigningKey]) {
        let keys: Vec<Value> = keys.iter().map(|key| key.jwk()).collect();
        self.set("/keys", Some(&response("200 OK", &json!({"keys": keys}).to_string())));
    }

    /// Replaces the response for a path.
    pub(crate) fn set(&self, path: &str, response: Option<&str>) {
        let response = response.map(|text| text.as_bytes().to_vec());
        self.state().responses.insert(path.into(), response);
    }

    /// Number of requests so far.
    pub(crate) fn requests(&self) -> usize {
        self.state().requests.len()
    }

    /// Number of requests so far whose head contains all of these texts.
    pub(crate) fn requests_with(&self, texts: &[&str]) -> usize {
        self.state().requests.iter().filter(|head| texts.iter().all(|text| head.contains(text))).count()
    }

    /// The configuration of a `jwks` provider with the keys at a path, and with further members.
    pub(crate) fn config(&self, path: &str, more: &Value) -> Value {
        let url = self.url(path);
        let mut config = json!({"jwksUrl": url, "issuer": ISSUER, "audience": AUDIENCE, "requireExp": true});
        for (name, value) in more.as_object().expect("an object") {
            config[name] = value.clone();
        }
        config
    }

    async fn respond(self, mut stream: impl AsyncRead + AsyncWrite + Unpin) {
        let mut head = Vec::new();
        while !head.windows(4).any(|end| end == b"\r\n\r\n") {
            if stream.read_buf(&mut head).await.unwrap_or(0) == 0 {
                return;
            }
        }
        let head = String::from_utf8(head).expect("a head is text");
        let path = head.split(' ').nth(1).expect("a request line has a path");
        let answer = {
            let mut state = self.state();
            state.requests.push(head.clone());
            match state.required.iter().all(|text| head.contains(text)) {
                true => state.responses.get(path).cloned().expect("the path has a response"),
                false => Some(response("403 Forbidden", "").into_bytes()),
            }
        };
        match answer {
            // The client may close the connection before it has read everything.
            Some(bytes) => drop((stream.write_all(&bytes).await, stream.shutdown().await)),
            None => drop(stream.read(&mut [0]).await),
        }
    }
}

/// A whole response.
pub(crate) fn response(status: &str, body: &str) -> String {
    format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len())
}
