//! Fuzzes the parsers of layouts, data folder descriptions, addresses and sizes.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    if let Ok(layout) = engine::Layout::parse(text) {
        assert_eq!(engine::Layout::parse(&layout.to_toml()).ok(), Some(layout));
    }
    engine::folder::check_description(text);
    let _ = text.parse::<engine::addresses::place::Place>();
    let _ = text.parse::<engine::ByteSize>();
});
