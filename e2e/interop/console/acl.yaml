rules:
  - {deny: all, topics: "secret/#"}
  - {allow: all}
