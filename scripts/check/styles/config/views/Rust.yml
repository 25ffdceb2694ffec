# What Vale reads in Rust: comments, and texts such as errors and log lines. A string without a space is no text.
engine: tree-sitter
scopes:
  - expr: (line_comment)+ @comment
  - expr: ((string_literal) @prose (#match? @prose " "))
