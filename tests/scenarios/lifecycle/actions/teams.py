"""What several teams do. Each action ends with the text of the model in force, which has no metadata."""

import json

from servers import json_lines

from ..checks import check_reads
from ..definitions import SOURCE, pick
from ..world import require, said
from .action import Action, action_among, choice
from .changes import VERBS, Import, apply, edit, require_success
from .events import OnTime
from .operations import Split

OWNER, OWNED_VIEW = "ads", "audience"


def document_of(world, definitions=None):
    return json.loads(world.text(definitions))


def try_apply(world, document, *flags):
    file = world.deployment.write("team.yaml", json.dumps(document, sort_keys=True))
    return world.command("apply", file, *flags, "-o", "json")


def amend(world, document):
    """Applies definitions that differ from those in force only in their metadata."""
    index = world.deployment.call("GetStatus").control_index
    require_success(done := try_apply(world, document), "amendment")
    reply = json_lines(done.stdout)[-1]
    require((reply["control_index"], reply["paused_ms"]) == (index, 0), "amendment: is activated", said(done))


def text_in_force(world):
    return world.deployment.call("GetDefinitions").versions[-1].text


def outlast(world, action, kill):
    """The definitions stay through a crash of all nodes, and through the action."""
    text = text_in_force(world)
    # A start may apply a file that was edited since the last one.
    if kill and world.file == world.started_with and not world.doubtful_files:
        world.restart(kill=True)
    action.run(world)
    require(text_in_force(world) == text, "change of a team is lost", f"{text} became {text_in_force(world)}")
    check_reads(world)


class TeamAction(Action):
    def needs(self):
        return [("apply", "--only")]


class Amend(TeamAction):
    """A view has metadata while another action runs."""

    which: int = choice(0, 1)
    then: Action = action_among(OnTime, Import, Split)
    kill: bool = choice(False, True)

    def run(self, world):
        views = (document := document_of(world))["feature_views"]
        views[pick(views, self.which)] |= {"description": "What a user pays.", "owner": "risk", "tags": ["money"]}
        amend(world, document)
        outlast(world, self.then, self.kill)
        amend(world, document_of(world))


class ApplyFolder(TeamAction):
    """An edit is applied as a file for each section, with the topic as a variable."""

    verb: str = choice(*VERBS)
    which: int = choice(0, 1, 2, 3)

    def run(self, world):
        definitions = edit(world, self.verb, "feature", self.which)
        document = document_of(world, definitions)
        document["sources"][SOURCE]["kafka"]["topic"] = "${TOPIC}"
        (folder := world.deployment.path("definitions")).mkdir()
        for section, content in document.items():
            (folder / f"{section}.yaml").write_text(json.dumps({"variables": ["TOPIC"], section: content}))
        apply(world, definitions, "--var", f"TOPIC={world.deployment.topic}", file=folder)
        require_success(done := try_apply(world, document_of(world)), "apply")
        require(not json_lines(done.stdout)[-1]["changes"], "folder: differs from the file", said(done))


class ApplyOnly(TeamAction):
    """Another owner has a view while another action runs."""

    then: Action = action_among(OnTime, Import, Split)
    kill: bool = choice(False, True)

    def run(self, world):
        view = {"entity": "user", "source": SOURCE, "features": {"visits": {"count": True, "window": "7d"}}}
        self.replace_objects(world, {"feature_views": {OWNED_VIEW: view}})
        outlast(world, self.then, self.kill)
        self.replace_objects(world, {})
        require_success(try_apply(world, document_of(world)), "apply")

    def replace_objects(self, world, objects):
        require_success(done := try_apply(world, {"owner": OWNER} | objects, "--only"), "apply --only")
        subjects = {it["subject"] for it in json_lines(done.stdout)[-1]["changes"]}
        require(subjects == {f"view {OWNED_VIEW}"}, "apply --only: other changes", said(done))


class RemoveProtected(TeamAction):
    """The feature that every view has cannot be renamed while the view is protected."""

    which: int = choice(0, 1)

    def run(self, world):
        views = (document := document_of(world))["feature_views"]
        view = views[pick(world.model.definitions.views, self.which)]
        view["protected"] = True
        amend(world, document)
        view["features"]["renamed"] = view["features"].pop("events")
        done = try_apply(world, document)
        require(done.returncode == 1 and "protected" in done.stderr, "protected: refusal is missing", said(done))
        amend(world, document_of(world))


class UsageAfterRestart(TeamAction):
    def run(self, world):
        def last_reads():
            usage = world.deployment.call("GetUsage").usage
            reads = ((f"{it.view}__{it.feature}", read) for it in usage for read in it.reads)
            return {name: read.time_micros for name, read in reads if read.identity == "anonymous"}

        check_reads(world)
        before, columns = last_reads(), world.model.definitions.columns()
        world.restart()
        after = last_reads()
        for name in columns.keys() & world.model.definitions.columns().keys():
            require(name in before and after.get(name) == before[name], "usage is lost", f"{name}: {before}, {after}")
