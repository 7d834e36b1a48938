stages: [build, test]
variables: {A: a, B: "$A ${A}"}
default: {image: "alpine:$A", retry: 1}
.base: &base {script: [make], cache: {key: $A, paths: [x/]}}
build:
  <<: *base
  stage: build
  timeout: 1h 30m
  artifacts: {paths: [$B/out], expire_in: 1 week, reports: {junit: r.xml}}
test:
  extends: .base
  needs: [{job: build, optional: true}]
  services: [{name: redis, alias: db}]
  parallel: {matrix: [{X: [1, 2], Y: y}]}
  rules: [{if: '$A =~ /^a{1,2}/i && ($CI || $B == null)'}]
  after_script: [!reference [.base, script], echo $API_TOKEN]
