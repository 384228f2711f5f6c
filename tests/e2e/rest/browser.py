"""The manual's page code follows 8 partitions in Chromium, from another origin and through nginx, while the broker restarts."""
import re
import shutil
from pathlib import Path

from tests.rig.net import free_address
from tests.rig.shapes import Dev

from .harness import KEYS, WORK, Api, Servers, until

ROOT = Path(__file__).resolve().parents[3]
site, proxy = free_address(), free_address()
node = Servers(Dev(flags=["--no-console", f"--rest-allowed-origins=http://{site}"], listeners=["rest"]))
broker = node.brokers[0]
api = Api(broker.listeners["rest"])
node.cli(f"topic create clicks -p 8 {KEYS}")
api.post("clicks/records", "before the page")

follow = re.findall(r"(?s)```js\n(.*?)```", (ROOT / "docs/how-to/http.md").read_text())[0]
(WORK / "index.html").write_text(f"""<script type="module">
window.EventSource = class extends EventSource {{
  constructor(url) {{ super(url); this.addEventListener("position", () => console.log("positioned", new URL(url).host)); }}
}};
{follow}
follow("http://{proxy}/v1/topics/clicks/records?partition=all&offset=latest", (record) => console.log("proxied", record.value));
const direct = new EventSource("http://{api.address}/v1/topics/clicks/records?offset=latest");
direct.onmessage = (event) => console.log("direct", JSON.parse(event.data).value);
const init = {{ method: "POST", headers: {{ "Idempotency-Key": "k" }}, body: "x" }};
console.log("posted", (await (await fetch("http://{proxy}/v1/topics/absent/records", init)).json()).code);
</script>""")
paths = " ".join(f"{name}_temp_path {name};" for name in ("client_body", "proxy", "fastcgi", "scgi", "uwsgi"))
(WORK / "nginx.conf").write_text(f"""daemon off; master_process off; pid pid; events {{}} http {{ access_log off; {paths}
    server {{ listen {site}; root {WORK}; }}
    server {{ listen {proxy}; location / {{ proxy_pass http://{api.address}; }} }} }}""")
nginx = node.add("nginx", "/usr/sbin/nginx", "-p", WORK, "-e", "stderr", "-c", "nginx.conf")
until("nginx", (WORK / "pid").exists)
chromium = shutil.which("chromium") or shutil.which("chromium-browser")
page = node.add("page", shutil.which("node"), ROOT / "tests/console/print-page.js", chromium, f"http://{site}/")
published: list[str] = []


def logged(word: str) -> list[str]:
    page.check_running()
    return sorted(re.findall(rf"(?m)^{word} ?(.*)$", page.output()))


def publish_and_compare(name: str) -> None:
    for partition in range(8):
        published.append(f"{name}-{partition}")
        api.post(f"clicks/records?partition={partition}&timeout_ms=50000", published[-1])
    until("the records", lambda: min(len(logged("proxied")), len(logged("direct"))) >= len(published))
    assert logged("proxied") == logged("direct") == sorted(published), page.output()


def failed_reconnections() -> int:
    return len(re.findall(r"connect\(\) failed.*last_event_id=", nginx.output()))


def restart_after_bad_gateway(before: int) -> None:
    until("status 502", lambda: failed_reconnections() > before)
    broker.start()


assert until("the page", lambda: logged("posted")) == ["UNKNOWN_TOPIC_OR_PARTITION"]
until("both streams", lambda: set(logged("positioned")) == {proxy, api.address})
# The first restart comes before the first record, so only a position event says where `latest` was.
broker.stop()
restart_after_bad_gateway(0)
publish_and_compare("stopped")
failures = failed_reconnections()
broker.kill()
restart_after_bad_gateway(failures)
publish_and_compare("killed")
node.cli("topic delete clicks --yes")
until("the reason", lambda: logged("The stream has ended:"))
assert logged("proxied") == sorted(published) and not logged("uncaught"), page.output()
