# shellcheck shell=bash
# Makes applications of the programs in the documents. For scripts that have the root of the repository in $ROOT.

# How the documents name one of the crates in a clone.
readonly SOURCE_PATTERN='path = "\.\./rocketmq-rust/rocketmq-[a-z]+"'

# Takes a folder, a document, and the text that replaces that path. Writes the document's first program and its dependencies.
write_application() {
    local dependencies
    dependencies=$(code_block "$2" toml)
    if [[ ! $dependencies =~ $SOURCE_PATTERN ]]; then
        printf 'the first toml block of %s lacks %s\n' "$2" "$SOURCE_PATTERN" >&2
        return 1
    fi
    mkdir -p "$1/src"
    code_block "$2" rust >"$1/src/main.rs"
    # Compiled dependencies are shared only with the same compiler and versions.
    cp "$ROOT/rust-toolchain.toml" "$ROOT/Cargo.lock" "$1"
    cat >"$1/Cargo.toml" <<END
[package]
name = "${1##*/}"
edition = "2024"

${dependencies//"${BASH_REMATCH[0]}"/"$3"}
END
}

# Takes a document and a language. Prints the first block of code in that language.
code_block() {
    awk -v start="^\`\`\`$2(,|\$)" 'inside && /^```/ { exit } inside; $0 ~ start { inside = 1 }' "$1"
}
