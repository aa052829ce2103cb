//! Checks the structure of the repository: dependencies between modules, sizes of files, and
//! links in documents.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Each module of the crate, and the modules that it may use.
const ALLOWED: &[(&str, &[&str])] = &[
    ("store", &[]),
    ("auth", &[]),
    ("replica", &["auth", "proto", "store"]),
    ("fleet", &["replica"]),
    ("storage", &["proto", "replica"]),
    ("tls", &["limits"]),
    ("limits", &[]),
    ("transport", &["limits", "logging", "proto", "tls"]),
    ("logging", &[]),
    (
        "member",
        &["auth", "fleet", "limits", "logging", "proto", "replica", "storage", "store", "tls", "transport"],
    ),
    (
        "frontend",
        &["member", "auth", "discovery", "limits", "logging", "proto", "replica", "store", "tls", "transfer"],
    ),
    ("transfer", &["member", "auth", "v2_client", "proto", "replica", "storage", "store", "tls"]),
    ("discovery", &["fleet", "v2_client", "v3_client", "proto", "tls"]),
    (
        "embed",
        &[
            "member",
            "frontend",
            "v2_client",
            "v3_client",
            "proto",
            "replica",
            "server",
            "store",
            "tls",
            "transfer",
        ],
    ),
    ("v2_client", &["tls"]),
    ("v3_client", &["v2_client", "proto", "store", "tls"]),
    (
        "tools",
        &[
            "v2_client",
            "v3_client",
            "discovery",
            "embed",
            "frontend",
            "logging",
            "member",
            "proto",
            "replica",
            "server",
            "storage",
            "store",
            "tls",
            "transfer",
        ],
    ),
    ("crash", &[]),
    ("server", &SERVER),
];

/// What the server may use: everything but the tools and the client.
const SERVER: [&str; 14] = [
    "fleet",
    "member",
    "auth",
    "discovery",
    "frontend",
    "limits",
    "logging",
    "proto",
    "replica",
    "storage",
    "store",
    "tls",
    "transfer",
    "transport",
];

/// The modules of `frontend`. Each may only use those with a lower number.
const FRONTEND: [(&str, u8); 6] =
    [("port", 3), ("v2", 2), ("v3", 2), ("admin", 2), ("http", 1), ("shared", 0)];

/// Longest allowed file, in lines.
const LINES_MAX: usize = 600;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Finds all files with this extension below a directory, if the directory exists.
fn find_files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).into_iter().flatten() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(find_files(&path, extension));
        } else if path.extension().is_some_and(|actual| actual == extension) {
            found.push(path);
        }
    }
    found
}

/// The source files below a folder of `src` or of `src/core`, without tests and generated code.
fn source_files(folder: &str) -> Vec<PathBuf> {
    let folders = ["src", "src/core"].map(|base| root().join(base).join(folder));
    let mut files = find_files(folders.iter().find(|folder| folder.is_dir()).unwrap(), "rs");
    files.retain(|path| !is_test(path) && !path.to_string_lossy().contains("/proto/quorate."));
    files
}

fn is_test(path: &Path) -> bool {
    path.components().any(|c| c.as_os_str() == "tests")
        || path.file_stem().is_some_and(|stem| stem == "tests" || stem.to_string_lossy().ends_with("_tests"))
}

/// The content of a source file, without the test module at its end.
fn read_without_tests(path: &Path) -> String {
    let text = fs::read_to_string(path).unwrap();
    text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default().to_owned()
}

/// The modules of the crate that a source text uses, as `crate::x` or in `use crate::{x, y}`.
fn used_modules(text: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let code = text.lines().filter(|line| !line.trim_start().starts_with("//"));
    for line in code {
        for rest in line.split("crate::").skip(1) {
            let list = rest.strip_prefix('{').unwrap_or(rest);
            for name in list.split(&[',', '}'][..]).take(if rest.starts_with('{') { usize::MAX } else { 1 }) {
                let name: String =
                    name.trim().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
                if ALLOWED.iter().any(|(module, _)| *module == name) || name == "proto" {
                    found.insert(name);
                }
            }
        }
    }
    found
}

#[test]
fn modules_use_only_allowed_modules() {
    let mut wrong = BTreeMap::new();
    for (module, allowed) in ALLOWED {
        for path in source_files(module) {
            for name in used_modules(&read_without_tests(&path)) {
                if name != *module && !allowed.contains(&name.as_str()) {
                    wrong.entry(path.clone()).or_insert_with(Vec::new).push(name);
                }
            }
        }
    }
    assert!(wrong.is_empty(), "these files use modules that `ALLOWED` does not list: {wrong:#?}");
}

#[test]
fn used_modules_are_found() {
    assert_eq!(used_modules("use crate::server::Server;"), BTreeSet::from(["server".to_owned()]));
    assert_eq!(
        used_modules("use crate::{frontend, store::Key};"),
        BTreeSet::from(["frontend".to_owned(), "store".to_owned()])
    );
    assert!(used_modules("// crate::server\nuse std::fmt;").is_empty());
    assert!(ALLOWED.iter().filter(|(module, _)| !source_files(module).is_empty()).count() >= 9);
}

#[test]
fn files_are_short() {
    let src = root().join("src");
    let mut wrong = Vec::new();
    for path in source_files("") {
        let lines = fs::read_to_string(&path).unwrap().lines().count();
        let name = path.strip_prefix(&src).unwrap().to_string_lossy().into_owned();
        if lines > LINES_MAX {
            wrong.push(format!("{name} has {lines} lines, more than {LINES_MAX}"));
        }
    }
    assert!(wrong.is_empty(), "split these files: {wrong:#?}");
}

/// The paths in a `use` tree. `a::{b, c::D}` contains `a::b` and `a::c::D`.
fn use_paths(tree: &str) -> Vec<String> {
    let Some((prefix, list)) = tree.split_once('{') else { return vec![tree.trim().to_owned()] };
    let list = list.rsplit_once('}').map_or(list, |(list, _)| list);
    let (mut depth, mut start, mut items) = (0, 0, Vec::new());
    for (at, c) in list.char_indices() {
        match c {
            '{' => depth += 1,
            '}' => depth -= 1,
            ',' if depth == 0 => {
                items.push(&list[start..at]);
                start = at + 1;
            }
            _ => {}
        }
    }
    items.push(&list[start..]);
    let items = items.into_iter().filter(|item| !item.trim().is_empty());
    items.flat_map(use_paths).map(|path| format!("{}{path}", prefix.trim())).collect()
}

/// Finds the file of the module to which a path in `file` refers.
fn resolve(src: &Path, file: &Path, path: &str) -> Option<PathBuf> {
    // `dir` contains the submodules of the current module, and `target` is its file.
    let is_root = |file: &Path| ["mod.rs", "lib.rs", "main.rs"].iter().any(|name| file.ends_with(name));
    let mut dir = if is_root(file) { file.parent()?.to_owned() } else { file.with_extension("") };
    let mut target = None;
    for segment in path.split("::").map(str::trim) {
        match segment {
            "crate" => {
                let core = src.join("core");
                dir = if file.starts_with(&core) { core } else { src.to_owned() };
                target = Some(src.join("main.rs")).filter(|main| main.is_file());
            }
            "self" => {}
            "super" => {
                dir = dir.parent()?.to_owned();
                target = Some(dir.join("mod.rs"));
            }
            _ => {
                let files = [dir.join(format!("{segment}.rs")), dir.join(segment).join("mod.rs")];
                let Some(module) = files.into_iter().find(|file| file.is_file()) else { break };
                target = Some(module);
                dir = dir.join(segment);
            }
        }
    }
    target.filter(|target| target != file)
}

/// The files that a file uses. Ignores re-exports, because a `mod.rs` may re-export items of its
/// submodules.
fn imports(src: &Path, file: &Path) -> BTreeSet<PathBuf> {
    let text = read_without_tests(file);
    let code: Vec<&str> = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let mut paths = Vec::new();
    // `pub(in crate::transport)` is not an import.
    for statement in code.join("\n").replace("(in crate::", "(in ").split(';') {
        let statement = statement.trim_start();
        if let Some(tree) = statement.strip_prefix("use ") {
            paths.extend(use_paths(tree));
        } else if statement.split_whitespace().nth(1) != Some("use") {
            let words = statement.split(|c: char| !c.is_alphanumeric() && c != '_' && c != ':');
            let is_path = |word: &&str| word.starts_with("crate::") || word.starts_with("super::");
            paths.extend(words.filter(is_path).map(str::to_owned));
        }
    }
    paths.iter().filter_map(|path| resolve(src, file, path)).collect()
}

type Imports = BTreeMap<PathBuf, BTreeSet<PathBuf>>;

/// Returns a chain of imports whose last file is also an earlier one, if there is any.
fn find_cycle(mut imports: Imports) -> Option<Vec<PathBuf>> {
    let next = |imports: &Imports, file: &Path| {
        imports[file].iter().find(|used| imports.contains_key(*used)).cloned()
    };
    loop {
        let leaves: Vec<PathBuf> =
            imports.keys().filter(|file| next(&imports, file).is_none()).cloned().collect();
        if leaves.is_empty() {
            break;
        }
        imports.retain(|file, _| !leaves.contains(file));
    }
    let (mut chain, mut file) = (Vec::new(), imports.keys().next()?.clone());
    while !chain.contains(&file) {
        chain.push(file.clone());
        file = next(&imports, &file)?;
    }
    chain.push(file);
    Some(chain)
}

#[test]
fn imports_form_no_cycle() {
    let ring =
        [("a", "b"), ("b", "c"), ("c", "a")].map(|(file, used)| (file.into(), BTreeSet::from([used.into()])));
    assert_eq!(find_cycle(ring.into()).unwrap(), ["a", "b", "c", "a"].map(PathBuf::from));
    let src = root().join("src");
    let imports = source_files("").into_iter().map(|path| (path.clone(), imports(&src, &path)));
    assert_eq!(find_cycle(imports.collect()), None);
}

/// The scripts beside a Python script that it imports.
fn python_imports(file: &Path) -> BTreeSet<PathBuf> {
    let text = fs::read_to_string(file).unwrap();
    let statements =
        text.lines().filter_map(|line| line.strip_prefix("from ").or(line.strip_prefix("import ")));
    let modules = statements.filter_map(|rest| rest.split(' ').next());
    modules.map(|module| file.with_file_name(format!("{module}.py"))).filter(|used| used.is_file()).collect()
}

#[test]
fn imports_of_the_benchmarks_form_no_cycle() {
    let benches = root().join("benches");
    let mut all = Imports::new();
    for program in ["cluster", "micro"].map(|name| benches.join(name)) {
        all.extend(
            find_files(&program, "rs").into_iter().map(|path| (path.clone(), imports(&program, &path))),
        );
    }
    all.extend(find_files(&benches, "py").into_iter().map(|path| (path.clone(), python_imports(&path))));
    assert!(all[&benches.join("cluster/report.rs")].contains(&benches.join("cluster/figures.rs")));
    assert!(all[&benches.join("memory.py")].contains(&benches.join("members.py")));
    assert_eq!(find_cycle(all), None);
}

#[test]
fn the_front_end_imports_only_lower_layers() {
    let src = root().join("src");
    let layer = |path: &Path| {
        FRONTEND.into_iter().find(|(name, _)| path.starts_with(src.join("frontend").join(name)))
    };
    for path in source_files("frontend") {
        let Some((own, level)) = layer(&path) else { continue };
        for (used, used_level) in imports(&src, &path).iter().filter_map(|used| layer(used)) {
            assert!(used == own || used_level < level, "{} imports `{used}`", path.display());
        }
    }
}

#[test]
fn only_the_folder_step_sees_all_parts_of_the_replica() {
    let src = root().join("src");
    let step = src.join("core/replica/step");
    for path in source_files("replica").into_iter().filter(|path| !path.starts_with(&step)) {
        assert!(
            !imports(&src, &path).iter().any(|used| used.starts_with(&step)),
            "{} imports `step`",
            path.display()
        );
        assert!(
            !read_without_tests(&path).contains("impl Replica {"),
            "{} extends `Replica`",
            path.display()
        );
    }
}

#[test]
fn the_tools_for_the_two_apis_do_not_import_each_other() {
    let src = root().join("src");
    for (own, forbidden) in [("v2", ["ctl", "etcdctl"]), ("ctl", ["v2", "etcdctl"]), ("cli", ["v2", "ctl"])] {
        let files = source_files(&format!("tools/{own}"));
        assert!(!files.is_empty(), "tools/{own} has moved");
        for path in files {
            for used in imports(&src, &path) {
                let is_forbidden =
                    forbidden.iter().any(|name| used.starts_with(src.join("tools").join(name)));
                assert!(
                    !is_forbidden,
                    "{} imports {}: share it in tools/cli",
                    path.display(),
                    used.display()
                );
            }
        }
    }
}

/// The defaults of the libraries fail with a slow name server, or with a silent first address.
#[test]
fn outgoing_connections_begin_in_the_module_net() {
    for path in source_files("") {
        let text = read_without_tests(&path);
        let text: String = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
        let imported = text.split("use reqwest::").skip(1).filter_map(|rest| rest.split(';').next());
        let has_short_name = imported.flat_map(use_paths).any(|name| name.starts_with("Client"));
        let prefix = if has_short_name { "" } else { "reqwest::" };
        let creates_client = ["Client::builder(", "Client::new(", "Client::default(", "ClientBuilder::new("]
            .iter()
            .any(|call| text.contains(&format!("{prefix}{call}")));
        assert_eq!(creates_client, path.ends_with("net/http.rs"), "{}: use `http::builder`", path.display());

        // The tool only probes its default endpoints, which are loopback addresses.
        let may_connect = path.ends_with("net/tcp.rs") || path.ends_with("tools/ctl/settings.rs");
        assert!(
            may_connect || !text.contains("TcpStream::connect"),
            "{}: use `tcp::connect`",
            path.display()
        );
    }
}

#[test]
fn requests_for_keys_pass_the_gate() {
    for (call, callers) in [
        (".read_for_client(", &["shared/gate/paths.rs"][..]),
        (".write_for_client(", &["shared/gate/paths.rs"]),
        // The functions in these files ask the gate first.
        (".member.watch(", &["v2/keys/watch.rs"]),
        (".read_v3(", &["v3/call.rs", "v3/services/queue.rs"]),
        (".write_v3(", &["shared/gate/ranges.rs", "v3/call.rs", "v3/services/queue.rs"]),
        // These create discovery tokens and alarms.
        (".member.write(", &["shared/registry.rs", "v2/discovery.rs", "v3/services/alarm.rs"]),
    ] {
        for path in source_files("frontend") {
            let code: String = read_without_tests(&path).split_whitespace().collect();
            let is_known = callers.iter().any(|caller| path.ends_with(caller));
            assert!(is_known || !code.contains(call), "{} calls {call}) without the gate", path.display());
        }
    }
}

/// The files of a member that may start threads or tasks without `system::supervisor`.
const UNSUPERVISED: &[&str] = &[
    // The work serves one connection, request or lookup, which fails after a panic.
    "frontend/port",
    "frontend/shared/affinity.rs",
    "frontend/shared/download.rs",
    "frontend/shared/write_turns.rs",
    "frontend/v3/grpc/gzip.rs",
    "frontend/v3/services/queue.rs",
    "net/resolver.rs",
    "server/relay.rs",
    "transport/connections.rs",
    "transport/serve.rs",
    "transport/snapshot/receiver.rs",
    // The caller waits for the result.
    "embed/tasks.rs",
    "member/driver/published.rs",
    "member/driver/thread.rs",
    "server/peer_routes.rs",
    "server/start/restore_command.rs",
    "tls/port.rs",
    "transport/verify.rs",
    // The work outlives a member.
    "embed/examples",
    "server/hosted.rs",
    "server/process/mod.rs",
];

fn has_unsupervised_work(code: &str) -> bool {
    let supervised = ["fn spawn(", "BackgroundThread::spawn(", "Server::spawn("];
    let code = supervised.iter().fold(code.to_owned(), |code, call| code.replace(call, ""));
    let code: String = code.split_whitespace().collect();
    let mut arguments = ["spawn(", "spawn_on("].into_iter().flat_map(|call| code.split(call).skip(1));
    arguments.any(|argument| !argument.starts_with("supervisor"))
}

#[test]
fn threads_and_long_lived_tasks_have_a_supervisor() {
    assert!(
        has_unsupervised_work("tokio::spawn(work)") && !has_unsupervised_work("set.spawn(supervisor::task(")
    );
    let src = root().join("src");
    let folders = [
        "discovery",
        "embed",
        "frontend",
        "logging",
        "member",
        "net",
        "server",
        "storage",
        "tls",
        "transfer",
        "transport",
    ];
    let mut files: Vec<PathBuf> = folders.into_iter().flat_map(source_files).collect();
    files.retain(|path| !UNSUPERVISED.iter().any(|allowed| path.starts_with(src.join(allowed))));
    files.retain(|path| has_unsupervised_work(&read_without_tests(path)));
    assert!(
        files.is_empty(),
        "start the threads and tasks of these files with `system::supervisor`: {files:#?}"
    );
}

#[test]
fn handlers_choose_no_thread() {
    for path in ["v2", "v3", "admin"].iter().flat_map(|name| source_files(&format!("frontend/{name}"))) {
        let code = read_without_tests(&path);
        for call in ["spawn_blocking", "pin_to_workers", "prefer_core", "Semaphore"] {
            assert!(!code.contains(call), "{} has {call}: describe the `Work` instead", path.display());
        }
    }
}

#[test]
fn the_reference_has_all_routes_parameters_and_error_codes() {
    let read = |path: &str| fs::read_to_string(root().join("src").join(path)).unwrap();
    let pages = read("frontend/v2/README.md") + &read("frontend/admin/README.md");
    for (source, begin, end, in_page) in [
        ("frontend/http/route/mod.rs", "b\"/v2", '"', "/v2"),
        ("frontend/v2/keys/fields.rs", "            b\"", '"', "`"),
        ("core/store/v2/error.rs", " = ", ',', "| "),
    ] {
        let code = read(source);
        let names: Vec<&str> = code.split(begin).skip(1).filter_map(|rest| rest.split(end).next()).collect();
        assert!(names.len() > 10, "{source}");
        for name in names {
            assert!(pages.contains(&format!("{in_page}{name}")), "no page describes {name} of {source}");
        }
    }
}

/// The lines of test code that compare the clock with a deadline, outside of functions named `timed_*`.
fn deadlines(code: &str) -> Vec<&str> {
    let mut is_timed = false;
    let is_deadline = |line: &&str| {
        if let Some((_, name)) = line.split_once("fn ") {
            is_timed = name.starts_with("timed_");
        }
        !is_timed && [".elapsed() <", "Instant::now() <"].iter().any(|bound| line.contains(bound))
    };
    code.lines().filter(is_deadline).collect()
}

#[test]
fn only_timed_tests_have_an_upper_bound_of_time() {
    assert_eq!(deadlines("fn timed_a() {\na.elapsed() < A\nfn b() {\nb.elapsed() < B"), ["b.elapsed() < B"]);
    let folders = ["src", "tests/embedded", "tests/programs", "tests/support"];
    for path in folders.into_iter().flat_map(|folder| find_files(&root().join(folder), "rs")) {
        let text = fs::read_to_string(&path).unwrap();
        let product =
            if is_test(path.strip_prefix(root()).unwrap()) { 0 } else { read_without_tests(&path).len() };
        let found = deadlines(&text[product..]);
        assert!(
            found.is_empty(),
            "{} has {found:?}; see \"Time in tests\" in tests/README.md",
            path.display()
        );
    }
}

#[test]
fn imports_are_found() {
    assert_eq!(use_paths("crate::a::{b::{C, D}, e}"), ["crate::a::b::C", "crate::a::b::D", "crate::a::e"]);
    let src = root().join("src");
    let driver = imports(&src, &src.join("member/driver/event_loop.rs"));
    assert!(driver.contains(&src.join("member/driver/context.rs")));
    assert!(driver.contains(&src.join("member/watch/mod.rs")));
    let state = imports(&src, &src.join("core/replica/state/mod.rs"));
    assert!(state.contains(&src.join("core/store/mod.rs")));
}

/// The targets of the links in a Markdown text: `[text](target)`, and lines with `[label]: target`.
fn links(text: &str) -> impl Iterator<Item = &str> {
    let inline = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    let definitions =
        text.lines().filter_map(|line| line.strip_prefix('[')?.split_once(']')?.1.strip_prefix(": "));
    inline.chain(definitions)
}

/// All pages of the repository.
fn documents() -> Vec<PathBuf> {
    let folders = ["src", "proto", "tests", "benches", "deploy"];
    let mut documents: Vec<PathBuf> =
        folders.into_iter().flat_map(|dir| find_files(&root().join(dir), "md")).collect();
    documents.extend(
        ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md"].map(|name| root().join(name)),
    );
    assert!(documents.len() > 5, "only {documents:?} were found");
    documents
}

/// The anchors of the headings in a Markdown text, as GitHub and mdBook derive them.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    let outside_of_code = text.split("\n```").step_by(2).flat_map(str::lines);
    for line in outside_of_code.filter(|line| line.starts_with('#')) {
        let heading = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        let name = heading.replace(|c: char| !c.is_alphanumeric() && c != '-' && c != '_', "");
        // A repeated heading gets a number.
        let mut anchor = name.clone();
        let mut repetitions = 0;
        while !anchors.insert(anchor) {
            repetitions += 1;
            anchor = format!("{name}-{repetitions}");
        }
    }
    anchors
}

#[test]
fn anchors_are_found() {
    let text = "# From 0.5.0\n\n```rust\n# fn hidden() {}\n```\n\n## `quorate ctl`\n\n## From 0.5.0\n";
    assert_eq!(Vec::from_iter(anchors(text)), ["from-050", "from-050-1", "quorate-ctl"]);
}

#[test]
fn links_in_documents_refer_to_existing_files_and_headings() {
    let mut broken = Vec::new();
    for document in documents() {
        let text = fs::read_to_string(&document).unwrap();
        for link in links(&text).filter(|link| !link.starts_with("http")) {
            let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if path.is_empty() { document.clone() } else { document.with_file_name(path) };
            let has_anchor = || anchors(&fs::read_to_string(&target).unwrap()).contains(anchor);
            if !target.exists() || (!anchor.is_empty() && !has_anchor()) {
                broken.push(format!("{}: {link}", document.display()));
            }
        }
    }
    assert!(broken.is_empty(), "these links are broken: {broken:#?}");
}

/// The book and the packages have only the pages of this list.
#[test]
fn the_table_of_contents_lists_each_page_of_the_manual_once() {
    let first = root().join("deploy/README.md");
    let text = fs::read_to_string(&first).unwrap();
    let contents = text.split("\n## ").find(|section| section.starts_with("Contents\n")).unwrap();
    for page in find_files(&root().join("deploy"), "md").into_iter().filter(|page| *page != first) {
        let entries = links(contents).filter(|link| first.with_file_name(link) == page).count();
        assert_eq!(entries, 1, "the entries for {} in the contents of deploy/README.md", page.display());
    }
}
