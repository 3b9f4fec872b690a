"""The example's settings, chart and compose file fit each other, kvorum's chart and the pages. Nothing is started."""

import re
import runpy
import shlex
import shutil
import tomllib
from pathlib import PurePosixPath

import pytest
import yaml

from cluster.commands import run
from cluster.release import ROOT
from cluster.rendering import needs_helm, render
from kvorum_client._connections.tokens import POD_FILE
from kvorum_client.database.opening.url import parse
from tests.support.markdown import code

EXAMPLE = ROOT / "docs/example"
VALUES = yaml.safe_load((EXAMPLE / "chart/values.yaml").read_text(encoding="utf-8"))
ROLES = ("web", "worker", "beat")
STORES = ("CELERY_BROKER_URL", "CELERY_RESULT_BACKEND", "CACHES", "SESSION_ENGINE", "CHANNEL_LAYERS")


def settings_with(environment):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("os.environ", environment)
        return runpy.run_path(str(EXAMPLE / "shop/settings.py"))


def settings_of(page):
    block, *_ = code((ROOT / page).read_text(encoding="utf-8"), "py")
    names = {"INSTALLED_APPS": []}
    exec(block, names)
    return names


def stores(settings):
    return {name: settings[name] for name in STORES}


def test_example_has_the_settings_of_the_manual():
    """So `make website` tries the manual's settings."""
    example = settings_with({"KVORUM_URL": "kvorum://localhost/shop", "SHOP_SECRET_KEY": "any"})

    assert stores(example) == stores(settings_of("docs/python/django.md"))


def test_readme_has_the_settings_of_the_manual():
    """The README leaves out only the cache's budget."""
    manual = settings_of("docs/python/django.md")
    del manual["CACHES"]["default"]["OPTIONS"]["MAX_BYTES"]

    assert stores(settings_of("README.md")) == stores(manual)


def test_page_shows_the_values_of_the_chart():
    """Together, its blocks have all of kvorum's values but the image."""
    shown = {"image": VALUES["kvorum"]["image"]}
    for block in code((ROOT / "docs/example.md").read_text(encoding="utf-8"), "yaml"):
        shown |= yaml.safe_load(block)["kvorum"]

    assert shown == VALUES["kvorum"]


@pytest.fixture
def made(tmp_path):
    """The chart's objects by kind and name. Helm writes into the chart, so it gets a copy."""
    for folder in ("docs/example/chart", "helm/kvorum"):
        shutil.copytree(ROOT / folder, tmp_path / folder)
    chart = tmp_path / "docs/example/chart"
    run(["helm", "dependency", "update", "--skip-refresh", str(chart)])
    return {(each["kind"], each["metadata"]["name"]): each for each in render(chart=chart, name="shop")}


@needs_helm
def test_probe_names_a_host_that_django_allows(made):
    """The kubelet would name the pod's address, which CommonMiddleware answers with 400."""
    (container,) = made["Deployment", "shop-web"]["spec"]["template"]["spec"]["containers"]
    headers = {each["name"]: each["value"] for each in container["readinessProbe"]["httpGet"]["httpHeaders"]}
    settings = settings_with({"KVORUM_URL": "any", "SHOP_SECRET_KEY": "any", "SHOP_HOST": "shop.example"})

    assert "django.middleware.common.CommonMiddleware" in settings["MIDDLEWARE"]
    assert headers["Host"] in settings["ALLOWED_HOSTS"]


def test_image_lets_django_admin_import_the_site():
    """Unlike uvicorn and celery, django-admin does not look in the working directory."""
    image = (EXAMPLE / "Dockerfile").read_text(encoding="utf-8").rpartition("\nFROM ")[2]
    (folder,) = re.findall(r"^WORKDIR (.+)", image, re.MULTILINE)

    assert f"PYTHONPATH={folder}" in image.split()


@needs_helm
def test_chart_lets_each_pod_log_in_to_kvorum_over_tls(made):
    """Service, CA, token, ServiceAccount and subspace."""
    user = tomllib.loads(made["ConfigMap", "shop-kvorum-access"]["data"]["access.toml"])["users"]["shop"]

    for role in ROLES:
        pod = made["Deployment", f"shop-{role}"]["spec"]["template"]["spec"]
        (container,), (volume,) = pod["containers"], pod["volumes"]
        (mount,), (_, ca) = container["volumeMounts"], volume["projected"]["sources"]
        settings = settings_with({each["name"]: each.get("value", "secret") for each in container["env"]})
        url = parse(settings["KVORUM"])

        assert [*url.endpoints] == ["shop-kvorum.data.svc.cluster.local:9090"]
        assert PurePosixPath(url.tls.ca_file).parent == PurePosixPath(mount["mountPath"]) == POD_FILE.parent
        assert ("ConfigMap", ca["configMap"]["name"]) in made
        assert ("ServiceAccount", pod["serviceAccountName"]) in made
        assert user["service_accounts"] == [f"data/{pod['serviceAccountName']}"]
        assert user["grants"] == [{"rights": ["read", "write"], "subspace": "/".join(url.path)}]


def test_compose_file_runs_the_commands_of_the_chart_on_its_one_node():
    """Its paths lead to both Dockerfiles, and its variables are enough for the settings."""
    services = yaml.safe_load((EXAMPLE / "compose.yaml").read_text(encoding="utf-8"))["services"]
    node = services.pop("kvorum")
    source = re.fullmatch(r"\$\{KVORUM_SOURCE:-(.+)\}", node["build"])[1]
    (context,) = set(re.findall(r"--from=(\S+-source)", (EXAMPLE / "Dockerfile").read_text(encoding="utf-8")))

    assert (EXAMPLE / source).resolve() == ROOT
    assert "ports" not in node
    assert tuple(services) == ROLES
    for role, service in services.items():
        assert service["build"] == {"context": ".", "additional_contexts": {context: node["build"]}}
        assert shlex.split(service["command"]) == VALUES[role]["command"]
        assert [*parse(settings_with(service["environment"])["KVORUM"]).endpoints] == ["kvorum:9090"]
