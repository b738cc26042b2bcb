//! The recipes of `docs/operate/issuers.md`: a server with the settings of the manual accepts tokens in each provider's
//! format. Only the hosts and the folder of files are replaced.

use config::Inputs;
use config::settings::Settings;
use serde_json::{Value, json};

use crate::issuer::{KeyServer, SigningKey, now, response};
use crate::keys::settled;
use crate::server::{Running, settings};

const MANUAL: &str = include_str!("../../../../docs/operate/issuers.md");

/// The first settings below a heading of the manual.
fn recipe(heading: &str) -> &'static str {
    let (_, section) = MANUAL.split_once(&format!("# {heading}\n")).expect("the manual has the heading");
    section.split("```yaml\n").nth(1).and_then(|rest| rest.split("```").next()).expect("it has settings")
}

/// The settings of a server with the authentication and the single sign-on of a configuration file.
pub(crate) fn settings_of(yaml: &str) -> Settings {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("codeq.yaml");
    std::fs::write(&file, yaml).expect("it is written");
    std::fs::set_permissions(&file, std::os::unix::fs::PermissionsExt::from_mode(0o600)).expect("it is ours");
    let inputs = Inputs { flags: vec![("config".into(), file.display().to_string())], ..Inputs::default() };
    let read = inputs.read().configuration().expect("the settings are valid").settings;
    let mut settings = Settings { auth: read.auth, ..settings() };
    settings.dashboard.sso = read.dashboard.sso;
    settings
}

/// A server with the settings of a recipe, and its issuer.
struct Scene {
    server: Running,
    issuer: String,
    key: SigningKey,
    header: Value,
    _keys: KeyServer,
}

impl Scene {
    /// Starts the recipe of a provider with discovery, whose issuer is `host` followed by `path`.
    async fn start(heading: &str, host: &str, path: &str) -> Scene {
        let key = SigningKey::new("one", "RS256");
        let keys = KeyServer::start(&[&key]).await;
        assert!(recipe(heading).contains(&format!("issuer: {host}{path}\n")), "{heading} has another issuer");
        let issuer = keys.announce(path);
        Scene::of(&recipe(heading).replace(&format!("{host}{path}"), &issuer), issuer, key, keys).await
    }

    async fn of(yaml: &str, issuer: String, key: SigningKey, keys: KeyServer) -> Scene {
        let header = json!({"alg": "RS256", "kid": "one", "typ": "JWT"});
        Scene { server: Running::start(settings_of(yaml)).await, issuer, key, header, _keys: keys }
    }

    /// Checks what a token with the claims of `common` and `own` is and may do, or the code of its refusal.
    async fn check(&self, common: &Value, own: Value, expected: &str) {
        let mut claims = json!({"iss": self.issuer, "iat": now(), "exp": now() + 3_600});
        for (name, value) in [common, &own].into_iter().flat_map(|more| more.as_object().expect("an object")) {
            claims[name] = value.clone();
        }
        let client = self.server.with_token(&self.key.sign(&self.header, &claims));
        let answer = settled(&client).await;
        let rights = answer.expect(answer.status);
        let texts = ["code", "subject", "tenantId", "roles", "clusterRole"].into_iter().flat_map(|name| {
            let values = rights[name].as_array().cloned().unwrap_or_else(|| vec![rights[name].clone()]);
            values.into_iter().filter_map(|value| value.as_str().filter(|text| !text.is_empty()).map(str::to_owned))
        });
        let mut found: Vec<String> = texts.collect();
        if client.post("/tasks", json!({"command": "created", "payload": 1})).await.status == 202 {
            found.push("creates".into());
        }
        for queue in ["mail", "print"] {
            if client.post("/tasks/claim", json!({"commands": [queue]})).await.status == 204 {
                found.push(format!("claims:{queue}"));
            }
        }
        assert_eq!(found.join(" "), expected, "{claims}");
    }
}

#[tokio::test]
async fn the_first_example_maps_groups() {
    let scene = Scene::start("Token issuers", "https://id.example.com", "").await;
    let common = json!({"aud": "codeq", "sub": "ann"});
    for (groups, expected) in [
        (json!(["shop"]), "ann acme creates"),
        (json!(["shop", "mailers"]), "ann acme creates claims:mail"),
        (json!(["support"]), "ann acme observer"),
        (json!(["platform"]), "ann operator"),
        (json!([]), "role_required"),
    ] {
        scene.check(&common, json!({"groups": groups}), expected).await;
    }
    scene.server.stop().await;
}

#[tokio::test]
async fn keycloak() {
    let scene = Scene::start("Keycloak", "https://keycloak.example.com", "/realms/acme").await;
    let common = json!({
        "aud": ["codeq", "account"], "sub": "1d2d88f8-0000-4000-8000-000000000001", "typ": "Bearer", "azp": "shop",
        "acr": "1", "scope": "profile email", "email_verified": false, "preferred_username": "service-account-app",
        "realm_access": {"roles": ["default-roles-acme", "offline_access", "uma_authorization"]},
    });
    let with = |client: &str, role: &str| json!({"resource_access": {client: {"roles": [role]}}});
    scene.check(&common, with("codeq", "producer"), "service-account-app acme creates").await;
    scene.check(&common, with("codeq", "worker"), "service-account-app acme claims:mail claims:print").await;
    scene.check(&common, with("codeq", "viewer"), "service-account-app acme viewer").await;
    scene.check(&common, with("shop", "admin"), "role_required").await;
    let mut operator = json!({"azp": "codeq", "preferred_username": "ann", "realm_access": {"roles": ["platform"]}});
    scene.check(&common, operator.clone(), "ann operator").await;
    // Another application holds the token of a person with roles.
    operator["azp"] = json!("wiki");
    operator["resource_access"] = json!({"codeq": {"roles": ["admin"]}});
    scene.check(&common, operator, "role_required").await;
    scene.check(&common, json!({"aud": "account"}), "invalid_credentials").await;
    scene.server.stop().await;
}

#[tokio::test]
async fn auth0() {
    let scene = Scene::start("Auth0", "https://acme.eu.auth0.com", "/").await;
    let machine =
        json!({"aud": "https://codeq.example.com", "sub": "a1@clients", "azp": "a1", "gty": "client-credentials"});
    scene.check(&machine, json!({"scope": "produce"}), "a1@clients acme creates").await;
    scene.check(&machine, json!({"scope": "read work:mail"}), "a1@clients acme claims:mail").await;
    let person = json!({"aud": "DASHBOARD_CLIENT_ID", "sub": "auth0|64", "nonce": "n", "org_id": "org_A1"});
    scene.check(&person, json!({"https://example.com/roles": ["codeq-admin"]}), "auth0|64 acme admin creates").await;
    scene.check(&person, json!({"scope": "openid produce"}), "role_required").await;
    let of_wiki = json!({"aud": "https://codeq.example.com", "sub": "auth0|64", "azp": "wiki", "scope": "produce"});
    scene.check(&of_wiki, json!({"https://example.com/roles": ["codeq-admin"]}), "role_required").await;
    scene.server.stop().await;
}

#[tokio::test]
async fn okta() {
    let mut scene = Scene::start("Okta", "https://acme.okta.com", "/oauth2/SERVER_ID").await;
    scene.header = json!({"alg": "RS256", "kid": "one"});
    let person = json!({"ver": 1, "jti": "ID.1", "aud": "DASHBOARD_CLIENT_ID", "sub": "00u1", "amr": ["pwd"]});
    scene.check(&person, json!({"groups": ["Everyone", "Support"]}), "00u1 acme viewer").await;
    scene.check(&person, json!({"groups": ["Everyone"]}), "role_required").await;
    scene.header["typ"] = json!("application/okta-internal-at+jwt");
    let machine = json!({"ver": 1, "jti": "AT.1", "aud": "api://codeq", "cid": "SERVICE_CLIENT_ID", "sub": "0oa1"});
    scene.check(&machine, json!({"scp": ["codeq.produce"]}), "0oa1 acme creates").await;
    scene.check(&machine, json!({"scp": ["codeq.work.print"]}), "0oa1 acme claims:print").await;
    scene.check(&machine, json!({"scp": ["codeq.produce"], "aud": "api://default"}), "invalid_credentials").await;
    let of_wiki = json!({"ver": 1, "jti": "AT.2", "aud": "api://codeq", "cid": "wiki", "uid": "00u1", "sub": "ann"});
    scene.check(&of_wiki, json!({"scp": ["codeq.produce", "codeq.work.print"]}), "role_required").await;
    scene.check(&of_wiki, json!({"groups": ["Support"]}), "role_required").await;
    scene.server.stop().await;
}

#[tokio::test]
async fn entra_id() {
    let scene = Scene::start("Entra ID", "https://login.microsoftonline.com", "/DIRECTORY_ID/v2.0").await;
    let common = json!({
        "aud": "APPLICATION_ID", "nbf": now(), "azp": "SERVICE_CLIENT_ID", "azpacr": "1", "oid": "object",
        "sub": "pairwise", "tid": "9660ad26-0000-4000-8000-000000000001", "ver": "2.0",
    });
    scene.check(&common, json!({"roles": ["Codeq.Producer"]}), "object acme creates").await;
    scene.check(&common, json!({"roles": ["Codeq.Worker"]}), "object acme claims:mail claims:print").await;
    scene.check(&common, json!({}), "role_required").await;
    // Entra lists up to 200 groups.
    let groups = (1..200).map(|number| format!("00000000-0000-4000-8000-{number:012}")).chain(["GROUP_ID".into()]);
    let person = json!({"roles": ["Codeq.Admin"], "groups": groups.collect::<Vec<_>>()});
    let id_token = json!({"aud": "DASHBOARD_CLIENT_ID", "oid": "object", "sub": "pairwise", "ver": "2.0"});
    scene.check(&id_token, person.clone(), "object acme admin viewer creates").await;
    let of_wiki = json!({"aud": "APPLICATION_ID", "azp": "wiki", "scp": "access_as_user", "oid": "object"});
    scene.check(&of_wiki, person, "role_required").await;
    scene.server.stop().await;
}

#[tokio::test]
async fn cognito() {
    let mut scene = Scene::start("Cognito", "https://cognito-idp.eu-west-1.amazonaws.com", "/USER_POOL_ID").await;
    scene.header = json!({"alg": "RS256", "kid": "one"});
    let machine = json!({"sub": "app", "client_id": "SERVICE_CLIENT_ID", "token_use": "access", "version": 2});
    scene.check(&machine, json!({"scope": "codeq/produce"}), "app acme creates").await;
    scene.check(&machine, json!({"scope": "other/read codeq/work"}), "app acme claims:mail claims:print").await;
    scene.check(&machine, json!({"scope": "codeq/work", "client_id": "other"}), "invalid_credentials").await;
    let person = json!({"sub": "5e", "aud": "DASHBOARD_CLIENT_ID", "token_use": "id", "cognito:username": "ann"});
    scene.check(&person, json!({"cognito:groups": ["admins"]}), "5e acme admin creates").await;
    let of_dashboard = json!({"sub": "5e", "client_id": "DASHBOARD_CLIENT_ID", "token_use": "access"});
    scene.check(&of_dashboard, json!({"scope": "codeq/produce codeq/work"}), "role_required").await;
    scene.check(&machine, json!({"sub": "5e", "cognito:groups": ["admins"]}), "role_required").await;
    scene.server.stop().await;
}

#[tokio::test]
async fn google() {
    let scene = Scene::start("Google", "https://accounts.google.com", "").await;
    let id = "104200000000000000001";
    let common = json!({"aud": "https://codeq.example.com", "azp": id, "sub": id, "email_verified": true});
    let [shop, mailer] = ["shop", "mailer"].map(|name| format!("{name}@PROJECT.iam.gserviceaccount.com"));
    scene.check(&common, json!({"email": shop}), &format!("{shop} acme creates")).await;
    scene.check(&common, json!({"email": mailer}), &format!("{mailer} acme claims:mail")).await;
    scene.check(&common, json!({"email": shop, "email_verified": false}), "role_required").await;
    scene.check(&common, json!({"email": "shop@OTHER.iam.gserviceaccount.com"}), "role_required").await;
    let person = json!({"aud": "DASHBOARD_CLIENT_ID", "email": "ann@example.com", "hd": "example.com"});
    scene.check(&common, person, "ann@example.com acme observer").await;
    scene.check(&common, json!({"email": "ann@example.com", "hd": "example.com"}), "role_required").await;
    scene.check(&common, json!({"aud": "DASHBOARD_CLIENT_ID", "email": "eve@example.com"}), "role_required").await;
    scene.server.stop().await;
}

/// Goal: the keys come from a server with its own authority, which requires a media type and a token that is renewed.
#[tokio::test]
async fn kubernetes() {
    let folder = tempfile::tempdir().expect("a folder");
    let key = SigningKey::new("one", "RS256");
    let keys = KeyServer::start_encrypted(&folder.path().join("ca.crt")).await;
    let publish = |key: &SigningKey, token: &str| {
        keys.set("/openid/v1/jwks", Some(&response("200 OK", &json!({"keys": [key.jwk()]}).to_string())));
        keys.require(&["application/jwk-set+json", &format!("authorization: Bearer {token}\r\n")]);
        std::fs::write(folder.path().join("token"), format!("{token}\n")).expect("it is written");
    };
    publish(&key, "first");
    let yaml = recipe("Kubernetes")
        .replace("https://kubernetes.default.svc/", &keys.url("/"))
        .replace("/var/run/secrets/kubernetes.io/serviceaccount", &folder.path().display().to_string());
    let mut scene = Scene::of(&yaml, "https://kubernetes.default.svc.cluster.local".into(), key, keys.clone()).await;
    let common = json!({"aud": ["codeq"], "nbf": now()});
    for (namespace, name, expected) in [
        ("acme", "shop", "system:serviceaccount:acme:shop acme creates"),
        ("other", "worker-mail", "system:serviceaccount:other:worker-mail other claims:mail"),
        ("acme", "default", "role_required"),
        ("monitoring", "prometheus", "operator_required"),
    ] {
        let (pod, account) = (json!({"name": "pod-1", "uid": "1"}), json!({"name": name, "uid": "2"}));
        let own = json!({
            "sub": format!("system:serviceaccount:{namespace}:{name}"),
            "kubernetes.io": {"namespace": namespace, "pod": pod, "serviceaccount": account},
        });
        scene.check(&common, own, expected).await;
    }
    scene.key = SigningKey::new("two", "ES256");
    scene.header = json!({"alg": "ES256", "kid": "two"});
    publish(&scene.key, "second");
    let shop = json!({"sub": "shop", "kubernetes.io": {"namespace": "acme", "serviceaccount": {"name": "shop"}}});
    scene.check(&common, shop, "shop acme creates").await;
    scene.server.stop().await;
}
