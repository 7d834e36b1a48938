#!/bin/sh
set -e
# Short image names refer to Docker Hub. `-p mirror=HOST` selects a mirror of it.
printf 'unqualified-search-registries = ["docker.io"]\n[[registry]]\nprefix = "docker.io"\nlocation = "%s"\n' \
  "${MIRROR:-docker.io}" > /etc/containers/registries.conf.d/mirror.conf
if [ -n "$SSL_CERT_FILE" ]; then
  # In a copy of the file, each stage gets variables with which its RUN instructions trust this step's CAs.
  variables=$(printf '%s=/run/certificates.pem ' SSL_CERT_FILE CARGO_HTTP_CAINFO CURL_CA_BUNDLE \
    GIT_SSL_CAINFO NODE_EXTRA_CA_CERTS PIP_CERT REQUESTS_CA_BUNDLE)
  sed -E "/^\s*FROM\s+(--\S+\s+)*\S+(\s+AS\s+\S+)?\s*$/Ia ENV $variables" "$DOCKERFILE" > /tmp/Dockerfile
  DOCKERFILE=/tmp/Dockerfile
  set -- --volume "$SSL_CERT_FILE:/run/certificates.pem:ro"
fi
buildah --root /workspace/storage --storage-driver overlay build --layers --pull=newer \
  --format docker --file "$DOCKERFILE" "$@" .
