//! Fuzzes the parsers of layouts, data folder descriptions, options, addresses and sizes.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    if let Ok(layout) = engine::Layout::parse(text) {
        assert_eq!(engine::Layout::parse(&layout.to_toml()).ok(), Some(layout));
    }
    engine::folder::check_description(text);
    #[expect(deprecated, reason = "programs may still call it")]
    let _ = engine::Options::parse(text);
    let _ = text.parse::<engine::addresses::place::Place>();
    let _ = text.parse::<engine::ByteSize>();
});
