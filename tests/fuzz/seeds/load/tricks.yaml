%YAML 1.1
---
a: &a {x: &x [1, 2.50, 0x1F, 010, ~, yes, 2024-01-02, 12:30, !!str 5, !!int "7"]}
b: {<<: *a, y: *x}
? complex
: "\x41\u00e9\U0001F600 \
   joined"
'q': 'it''s'
--- |+
 literal

--- >-
 folded
 text
...
---
{"json": [true, false, null, 1e3, "\/"], "k": {}}
---
a: *nowhere
---
	tab: 1
--- # comment alone
