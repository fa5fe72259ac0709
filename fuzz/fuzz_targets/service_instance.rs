#![no_main]

use zabra_recipes::discovery::{ServiceInstance, UriSpec, UriSpecError};

fn template(text: &str, instance: &ServiceInstance) {
    match UriSpec::parse(text) {
        Ok(spec) => {
            let fields = spec.parts().iter().filter(|part| part.variable);
            let unexpanded = fields.map(|part| (part.value.clone(), format!("{{{}}}", part.value))).collect();
            // As in Curator, names are trimmed and empty fields are dropped.
            let bare = |text: &str| text.replace(char::is_whitespace, "").replace("{}", "");
            assert_eq!(bare(&spec.build(instance, &unexpanded)), bare(text));
            instance.clone().uri_spec(spec).uri();
        }
        Err(UriSpecError::NotOpen { at }) => {
            assert!(text[at..].starts_with('}') && UriSpec::parse(&text[..at]).is_ok());
        }
        Err(UriSpecError::NotClosed { at }) => {
            assert!(text[at..].starts_with('{') && !text[at..].contains('}'));
        }
        Err(UriSpecError::Nested { at }) => {
            assert!(text[at..].starts_with('{') && UriSpec::parse(&text[..at]).is_err());
        }
        Err(_) => {}
    }
    let literal = Vec::from_iter(text.split('{').map(|piece| piece.replace('}', "{]}"))).join("{[}");
    let spec = UriSpec::parse(&literal).expect("escaped braces are balanced");
    assert_eq!(instance.clone().uri_spec(spec).uri(), text);
}

fn json(bytes: &[u8]) {
    let Ok(mut instance) = ServiceInstance::from_json(bytes) else { return };
    instance.uri();
    instance.to_json();
    // A payload may change: a plain list gains a class name, and a float can be rounded.
    instance.payload = None;
    assert_eq!(ServiceInstance::from_json(&instance.to_json()).ok(), Some(instance));
}

libfuzzer_sys::fuzz_target!(|text: &str| {
    template(text, &ServiceInstance::new("web").address("10.0.0.1").port(80));
    json(text.as_bytes());
});
