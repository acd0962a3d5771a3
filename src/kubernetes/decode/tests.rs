//! Tests with values that a real API server does not write. `tests/kubernetes` compares real ones with kubectl.

use proptest::prelude::*;
use serde_json::json;

use super::table::TABLE;
use super::*;
use crate::kubernetes::{ObjectKey, resources};
use crate::snapshot::schema::proto::{append_bytes, append_uint};

fn part(number: u32, content: impl AsRef<[u8]>) -> Vec<u8> {
    let mut message = Vec::new();
    append_bytes(&mut message, number, content.as_ref());
    message
}

fn uint(number: u32, value: i64) -> Vec<u8> {
    let mut message = Vec::new();
    append_uint(&mut message, number, value.cast_unsigned());
    message
}

fn envelope(api_version: &str, kind: &str, body: &[Vec<u8>]) -> Vec<u8> {
    let type_meta = [part(1, api_version), part(2, kind)].concat();
    [protobuf::PREFIX, &part(1, type_meta), &part(2, body.concat())].concat()
}

fn decode(value: &[u8]) -> Result<Object, Failure> {
    Decoder::default().decode(b"/registry/x", value, 7)
}

fn damage(value: &[u8]) -> String {
    match decode(value) {
        Err(Failure::Damaged(cause)) => cause,
        other => panic!("{other:?}"),
    }
}

#[test]
fn reads_every_line_of_the_tables() {
    let fields: usize = TABLE.messages.iter().map(|message| message.fields.len()).sum();
    assert_eq!(fields, table::TEXT.lines().filter(|line| line.starts_with(' ')).count());
    assert!(TABLE.messages.iter().all(|message| message.fields.is_sorted_by_key(|field| field.number)));
    assert_eq!(resources().len(), resources::TEXT.lines().count() - 1);
}

#[test]
fn leaves_out_only_the_zeros_that_go_leaves_out() {
    let metadata = [part(1, "web"), part(2, ""), part(8, ""), uint(7, 0)].concat();
    let spec = [uint(11, 0), part(14, uint(2, 0)), uint(25, -10), uint(4, i64::MAX)].concat();

    let pod = decode(&envelope("v1", "Pod", &[part(1, metadata), part(2, spec), part(3, "")])).unwrap();

    let spec = json!({
        "containers": null, "securityContext": {"runAsUser": 0}, "priority": -10,
        "terminationGracePeriodSeconds": i64::MAX,
    });
    let metadata = json!({"name": "web", "resourceVersion": "7"});
    assert_eq!(pod.value, json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec, "status": {}}));
    assert!(pod.unknown.is_empty());
}

#[test]
fn reports_unknown_fields_and_kinds() {
    let name = part(1, part(1, "web"));

    let pod = decode(&envelope("v1", "Pod", &[name.clone(), part(2, uint(999, 0))])).unwrap();
    let route = decode(&envelope("route.openshift.io/v1", "Route", &[name, part(2, "?")])).unwrap();

    assert_eq!(Vec::from_iter(pod.unknown), ["field 999 of v1.PodSpec"]);
    assert_eq!((route.kind(), route.metadata("name")), ("Route", Some("web")));
    assert_eq!(Vec::from_iter(route.unknown), ["kind route.openshift.io/v1 Route"]);
}

#[test]
fn refuses_every_shortened_object() {
    let whole = envelope("v1", "ConfigMap", &[part(1, part(1, "web")), part(2, [part(1, "a"), part(2, "b")].concat())]);
    assert_eq!(decode(&whole).unwrap().value["data"], json!({"a": "b"}));
    assert!((0..whole.len()).all(|len| decode(&whole[..len]).is_err()));
}

#[test]
fn refuses_objects_over_the_limits() {
    let in_json = |depth| {
        format!(r#"{{"apiVersion":"a/v1","kind":"A","metadata":{{}},"a":{}1{}}}"#, "[".repeat(depth), "]".repeat(depth))
    };
    assert!(decode(in_json(MAX_DEPTH - 1).as_bytes()).is_ok());
    assert!(damage(in_json(MAX_DEPTH).as_bytes()).contains("more than 127 levels"));
    assert!(damage(&[cbor::PREFIX, &vec![0x81; 100_000]].concat()).contains("more than 127 levels"));
    let groups = |depth| [part(2, part(3, (0..depth).fold(Vec::new(), |inner, _| part(9, inner))))];
    assert!(decode(&envelope("scheduling.k8s.io/v1beta1", "Workload", &groups(100))).is_ok());
    assert!(damage(&envelope("scheduling.k8s.io/v1beta1", "Workload", &groups(9000))).contains("127 levels"));
    let embedded = part(2, part(1, "[".repeat(100_000)));
    assert!(damage(&envelope("apps/v1", "ControllerRevision", &[embedded])).contains("more than 127 levels"));
    assert!(damage(&envelope("v1", "Pod", &[part(2, part(2, "").repeat(200_000))])).contains("200000 maps"));
    assert!(damage(&vec![b'{'; MAX_LEN + 1]).contains("16 MiB"));
}

#[test]
fn limits_the_elements_of_every_form() {
    let list = |item: &str, count| format!("[{}]", vec![item; count].join(","));
    let in_json = |list: &str| format!(r#"{{"apiVersion":"a/v1","kind":"A","metadata":{{}},"a":{list}}}"#).into_bytes();
    let in_cbor = |item: u8, count| [cbor::PREFIX, b"\x9f", &vec![item; count], b"\xff"].concat();
    let embedded = part(2, part(1, list("{}", 110_000)));
    let copied = format!(
        r#"{{"apiVersion":"apiextensions.k8s.io/v1beta1","kind":"CustomResourceDefinition","metadata":{{}},
        "spec":{{"versions":{},"validation":{}}}}}"#,
        list("{}", 64),
        list("{}", 4000)
    );
    let revision = |parts: &[Vec<u8>]| envelope("apps/v1", "ControllerRevision", parts);

    assert!(decode(&in_json(&list("{}", 199_998))).is_ok());
    assert!(decode(&revision(std::slice::from_ref(&embedded))).is_ok());
    for value in [in_json(&list("{}", 199_999)), in_cbor(0xa0, 200_001), revision(&[embedded.repeat(2)]), copied.into()]
    {
        assert_eq!(damage(&value), "it has more than 200000 maps");
    }
    let finalizers = envelope("v1", "Pod", &[part(1, part(14, "").repeat(1_000_001))]);
    for value in [in_json(&list("0", 1_000_000)), in_cbor(0, 1_000_000), finalizers] {
        assert_eq!(damage(&value), "it has more than 1000000 elements");
    }
}

#[test]
fn reads_a_definition_of_twice_the_size_that_etcd_accepts() {
    let properties: Map<_, _> = (0..120_000).map(|number| (format!("f{number}"), json!({"type": "string"}))).collect();
    let spec = json!({"versions": [{"schema": {"openAPIV3Schema": {"properties": properties}}}]});
    let stored = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {}, "spec": spec,
    });

    assert!(stored.to_string().len() > 3 << 20);
    assert_eq!(decode(stored.to_string().as_bytes()).unwrap().value["spec"], spec);
}

#[test]
fn reads_byte_strings_and_short_floats_in_cbor() {
    let fields: &[u8] =
        b"\xa5\x4aapiVersion\x44a/v1\x44kind\x41A\x48metadata\xa0\x41r\xf9\x38\x00\x41n\x1b\x00\x20\0\0\0\0\0\x01";

    let object = decode(&[cbor::PREFIX, fields].concat()).unwrap();

    assert_eq!((object.kind(), &object.value["r"]), ("A", &json!(0.5)));
    assert_eq!(object.value["n"], json!(9_007_199_254_740_993_i64));
    assert!(damage(&[cbor::PREFIX, fields, b"\0"].concat()).contains("bytes follow"));
}

#[test]
fn other_values_are_no_objects() {
    for value in ["", "true", "k8s", r#"{"kind": "A"}"#, r#"{"apiVersion": 1, "kind": "A", "metadata": {}}"#] {
        assert_eq!(decode(value.as_bytes()), Err(Failure::NotKubernetes), "{value}");
    }
}

#[test]
fn converts_a_definition_with_a_webhook() {
    let spec = json!({
        "version": "a", "versions": [{"name": "a"}, {"name": "b"}], "preserveUnknownFields": false,
        "validation": {"openAPIV3Schema": {}}, "additionalPrinterColumns": [{"JSONPath": ".x"}],
        "conversion": {"strategy": "Webhook", "webhookClientConfig": {"url": "u"}, "conversionReviewVersions": ["v1"]},
    });
    let kind = "CustomResourceDefinition";
    let stored = json!({"apiVersion": "apiextensions.k8s.io/v1beta1", "kind": kind, "metadata": {}, "spec": spec});

    let served = decode(stored.to_string().as_bytes()).unwrap();

    let version = |name| json!({"name": name, "schema": {"openAPIV3Schema": {}}, "additionalPrinterColumns": [{"jsonPath": ".x"}]});
    let webhook = json!({"clientConfig": {"url": "u"}, "conversionReviewVersions": ["v1"]});
    let spec =
        json!({"versions": [version("a"), version("b")], "conversion": {"strategy": "Webhook", "webhook": webhook}});
    assert_eq!((served.api_version(), &served.value["spec"]), ("apiextensions.k8s.io/v1", &spec));
}

#[test]
fn limits_the_copies_of_a_schema() {
    let define = |versions: usize, schema_len: usize| {
        let spec = json!({"versions": vec![json!({}); versions], "validation": "x".repeat(schema_len)});
        let (version, kind) = ("apiextensions.k8s.io/v1beta1", "CustomResourceDefinition");
        let stored = json!({"apiVersion": version, "kind": kind, "metadata": {}, "spec": spec});
        decode(stored.to_string().as_bytes()).map(|_| ()).map_err(|failure| failure.to_string())
    };

    assert_eq!(define(64, 1000), Ok(()));
    assert!(define(65, 1000).unwrap_err().contains("more than 64 versions"));
    assert!(define(64, 300_000).unwrap_err().contains("more than 16 MiB"));
}

#[test]
fn splits_keys() {
    let split = |key: &str| {
        let ObjectKey { root, group, resource, kind, namespace, name } = ObjectKey::parse(key.as_bytes())?;
        Some([root, group, resource, kind.unwrap_or("?"), namespace.unwrap_or("-"), name].join(" "))
    };
    for (key, parts) in [
        ("/registry/deployments/shop/web", "/registry apps deployments Deployment shop web"),
        ("/registry/minions/node1", "/registry  nodes Node - node1"),
        ("/registry/services/endpoints/shop/web", "/registry  endpoints Endpoints shop web"),
        ("/registry/pods/namespaces/web", "/registry  pods Pod namespaces web"),
        ("/registry/example.com/vaults/shop", "/registry example.com vaults ? - shop"),
        ("/registry/example.com/pods/shop/web", "/registry example.com pods ? shop web"),
        ("/kubernetes.io/secrets/shop/db", "/kubernetes.io  secrets Secret shop db"),
        ("/openshift.io/routes/shop/web", "/openshift.io  routes ? shop web"),
        ("/clusters/a/registry/namespaces/shop", "/clusters/a/registry  namespaces Namespace - shop"),
        ("/namespaces/shop", "  namespaces Namespace - shop"),
    ] {
        assert_eq!(split(key).as_deref(), Some(parts));
    }
    for key in ["compact_rev_key", "/registry/ranges/serviceips", "/registry/masterleases/10.0.0.1", "/registry/health"]
    {
        assert_eq!(split(key), None, "{key}");
    }
}

proptest! {
    #[test]
    fn any_text_survives_printing(key in "[ -~\n\t\u{85}é]{0,6}", text in "[ #:'\"\n\t\r\u{1b}\u{85}\u{2028}a0-]{0,8}") {
        let value = json!({"data": {key: [text]}});
        for style in [Style::Json, Style::Yaml] {
            let printed = style.document(&value).unwrap();
            prop_assert!(printed.chars().all(|one| !one.is_control() || one.is_ascii_whitespace()));
            prop_assert_eq!(crate::base::yaml::parse(&printed).unwrap(), std::slice::from_ref(&value));
        }
    }
}
