"""A reload gives every user of the store its new credentials."""

import json
import subprocess

import pytest
from metlog_process import until
from reloading import reload
from stub_store import RemoteMetlog, StubStore


def credentials(request):
    return f"{request.target} {request.headers}"


@pytest.mark.parametrize(
    ("scheme", "option", "form"), [("s3", "access_key_id", "{}"), ("az", "sas_token", "sv=2022-11-02&sig={}")]
)
def test_storing_queries_and_merging_outlast_a_revoked_key(binary, tmp_path, scheme, option, form):
    valid, secret = ["dummy-first"], tmp_path / "secret"
    secret.write_text(form.format("dummy-first"))

    def check(request):
        return None if any(key in credentials(request) for key in valid) else (403, {}, b"AccessDenied")

    with StubStore(scheme, check) as store:
        options = store.options() | {option: f"${{file:{secret}}}"}
        with RemoteMetlog(binary, tmp_path, store.url, options, extra='[warehouse]\ninterval = "1s"\n') as metlog:

            def last_pass():
                return json.loads(metlog.get("/api/warehouse"))["updated_at"]

            metlog.store("a", 0)
            assert metlog.one("select count(*) from messages") == 1
            until("a pass has ended", last_pass, 60)

            valid.append("dummy-second")
            secret.write_text(form.format("dummy-second"))
            assert reload(metlog) == f"reloaded: sink.parquet.options.{option}\n"
            valid.remove("dummy-first")

            metlog.store("b", 0)
            assert metlog.one("select string_agg(payload, '' order by payload) from messages") == "ab"
            for _ in range(2):
                before = last_pass()
                until("another pass has ended", lambda before=before: last_pass() > before, 90)
            assert "no setting was changed" in reload(metlog)
            metlog.stop()


def test_the_key_for_another_endpoint_waits_for_the_restart(binary, tmp_path):
    with (
        StubStore("s3") as store,
        StubStore("s3") as other,
        RemoteMetlog(binary, tmp_path, store.url, store.options(), command="listen") as metlog,
    ):
        reload(metlog, store.address, other.address)
        assert "until a restart: sink.parquet.options.access_key_id" in reload(metlog, '"dummy"', '"dummy-other"')
        metlog.store("a", 0)
        assert not other.requests and not any("dummy-other" in credentials(request) for request in store.requests)


def test_a_key_file_of_google_is_read_again(binary, tmp_path):
    key, file = subprocess.check_output(["openssl", "genrsa", "2048"], text=True), tmp_path / "account.json"

    def write(key_id):
        file.write_text(json.dumps({"private_key": key, "private_key_id": key_id, "client_email": "a@example.org"}))

    def signer():
        """The client signs its own token, whose first part names the key."""
        metlog.store("a", 0)
        uploads = [it for it in store.requests if it.method == "PUT" and "/warehouse/messages/" in it.path]
        return uploads[-1].headers["Authorization"].split(".")[0]

    write("dummy-first")
    with StubStore("gs") as store:
        options = {"base_url": f"http://{store.address}", "service_account": str(file)}
        with RemoteMetlog(binary, tmp_path, store.url, options, command="listen") as metlog:
            first = signer()
            file.write_text("{")
            reload(metlog, code=2)
            assert signer() == first
            write("dummy-second")
            assert reload(metlog) == "reloaded: sink.parquet.options\n"
            assert signer() != first
