FROM docker.io/library/python:3.13-slim AS packages
RUN useradd --create-home --uid 1001 builder
USER builder
WORKDIR /home/builder
COPY requirements.txt .
# The optional secret contains the CA certificates of the machine, which a company network may require.
RUN --mount=type=secret,id=certificates,mode=0444 \
    if [ -s /run/secrets/certificates ]; then export PIP_CERT=/run/secrets/certificates; fi \
    && pip install --no-cache-dir --target packages --requirement requirements.txt

FROM docker.io/library/python:3.13-slim
RUN useradd --uid 1002 app
COPY --from=packages --chown=app /home/builder/packages /app/packages
COPY size.py /app/
ENV PYTHONPATH=/app/packages
USER app
ENTRYPOINT ["python", "/app/size.py"]
