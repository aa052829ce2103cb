//! Fuzzes the parsing, execution and rendering of requests and forms, one request per line. The
//! checks are in `src/frontend/pipeline_tests.rs`.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quorate::internals::frontend::testing::run_requests(data));
