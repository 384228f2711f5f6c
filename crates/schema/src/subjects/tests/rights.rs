use super::*;

/// All rights on one topic, and none elsewhere.
struct Owner(&'static str);

impl Rights for Owner {
    fn allows(&self, _: Access, resource: Resource<'_>) -> bool {
        resource == Resource::Topic(self.0)
    }
}

#[test]
fn a_caller_sees_its_own_schemas_and_what_they_reference() {
    let mut registry = Registry::default();
    let shared = json!({"schema": fixed("A")});
    registry.register("A", &shared);
    registry.register("B", &referring("B", "A", 1));
    registry.register("mine-value", &referring("C", "B", 1));
    registry.register("other-value", &referring("C", "B", 1));
    registry.register("Secret", &json!({"schema": fixed("Secret")}));
    registry.check(r#"PUT /mode/mine-key {"mode":"IMPORT"} => {}"#);
    let before = registry.log.len();
    registry.check_as(
        &Owner("mine"),
        r#"
        GET /subjects => ["mine-value"]
        GET /schemas => [{"id":3}]
        GET /schemas/ids/3/subjects => ["mine-value"]
        GET /schemas/ids/1 => {}
        GET /subjects/A/versions/1 => {"id":1}
        GET /schemas/ids/4 => !40301
        GET /subjects/A/versions => !40301
        GET /subjects/Secret/versions/1 => !40301
        GET /subjects/Secret/metadata => !40301
        GET /subjects/missing/versions/1 => !40301
        POST /subjects/Secret {$int} => !40301
        POST /compatibility/subjects/Secret/versions {$int} => !40301
        POST /subjects/A/versions {$int} => !40301 Alter on the cluster
        POST /subjects/other-key/versions {$int} => !40301 Write on topic 'other'
        POST /subjects/mine-key/versions {$int,"id":99} => !40301
        DELETE /subjects/other-value => !40301
        DELETE /subjects/other-value/versions/1 => !40301
        GET /config/mine-value?defaultToGlobal=true => {}
        PUT /config {"compatibility":"NONE"} => !40301
        DELETE /config => !40301
        DELETE /mode => !40301
        PUT /mode/mine-value?force=true {"mode":"IMPORT"} => !40301
        POST /subjects/mine-value/versions?semelImport=true {$int,"id":99} => !40301
        DELETE /subjects/mine-value?semelImport=true => !40301
        PUT /semel/highest-id {"id":99} => !40301"#,
    );
    assert_eq!(registry.call_as(&Owner("mine"), "POST /subjects/A/versions", &shared)["id"], 1);
    assert_eq!(registry.call_as(&Owner("third"), "POST /subjects/A/versions", &shared)["error_code"], 40301);
    for path in
        ["subjects/mine-value/versions", "subjects/mine-value", "compatibility/subjects/mine-value/versions"]
    {
        let response =
            registry.call_as(&Owner("mine"), &format!("POST /{path}"), &referring("C", "Secret", 1));
        assert_eq!(response["error_code"], 40301);
    }
    assert_eq!(registry.log.len(), before);
}
