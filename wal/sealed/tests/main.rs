//! The tests of sealed segments: reads return correct data or report damage, and equal input gives
//! equal bytes.

mod formats;
mod nonsense;
mod segment_corruption;
mod segments;
mod support;
#[path = "../../tests/worked_example.rs"]
mod worked_example;
