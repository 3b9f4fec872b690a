"""Random nestings of joined functions that raise, are caught and are gathered, against a dict that is copied."""

import asyncio
import contextlib
import itertools
import math
import random
from dataclasses import dataclass, field

import pytest

import kvorum

KEYS = [("shared", number) for number in range(4)]
WRITES = ["set", "set with a TTL", "delete", "clear", "add", "expire", "stamp"]
STEPS = ["set_if_absent", "compare_and_set", "remove"]
READS = ["get", "get_many", "items"]


class RefusedError(Exception):
    pass


@dataclass
class Act:
    """One line of a program. Its number is the value that it writes."""

    kind: str
    number: int
    key: tuple
    pauses: int
    caught: bool
    inner: list = field(default_factory=list)


def draw(chance, numbers, kinds, depth):
    kind = chance.choice(kinds if depth < 4 else WRITES + STEPS)
    act = Act(kind, next(numbers), chance.choice(KEYS), chance.randrange(4), caught=chance.random() < 0.7)
    if kind == "call":
        lines = [*WRITES, *STEPS, *READS, *["call", "gather"] * 3, "raise", "raise"]
        act.inner = [draw(chance, numbers, lines, depth + 1) for _ in range(chance.randint(1, 5))]
    elif kind == "gather":
        tasks = [*STEPS, *["call"] * 5, "bystander", "bystander"]
        act.inner = [draw(chance, numbers, tasks, depth) for _ in range(chance.randint(2, 4))]
    return act


class Model:
    """Does one thing after the other. A key maps to its value, and to whether it has a TTL."""

    def __init__(self, data):
        self.data = data
        self.answers = {}

    def value(self, key):
        return self.data.get(key, (None,))[0]

    def play(self, act):
        before = dict(self.data)
        try:
            if act.kind == "call":
                for line in act.inner:
                    self.play(line)
            elif act.kind == "gather":
                outcomes = [self.succeeds(task) for task in act.inner]
                if not all(outcomes) and not act.caught:
                    raise RefusedError
            elif act.kind == "raise":
                raise RefusedError
            else:
                self.answers[act.number] = self.do(act.kind, act.key, act.number)
        except RefusedError:
            self.data = before
            if not (act.kind == "call" and act.caught):
                raise

    def succeeds(self, act):
        with contextlib.suppress(RefusedError):
            self.play(act)
            return True
        return False

    def do(self, kind, key, number):
        old = self.value(key)
        applies = {"set_if_absent": old is None, "compare_and_set": old == 0, "remove": old is not None}.get(kind)
        match kind:
            case "set" | "set with a TTL":
                self.data[key] = number, kind != "set"
            case "set_if_absent" | "compare_and_set" if applies:
                self.data[key] = number, False
            case "delete" | "remove":
                self.data.pop(key, None)
            case "clear":
                self.data = {name: held for name, held in self.data.items() if name not in KEYS[key[1] :]}
            case "add":
                self.data["sum"] = self.value("sum") + number, False
            case "expire" if old is not None:
                self.data[key] = old, True
            case "stamp" | "bystander":
                self.data[kind, number] = number, False
            case "get":
                return old
            case "get_many":
                return [*map(self.value, KEYS)]
            case "items":
                return [(name, self.value(name)) for name in KEYS if name in self.data]
        return applies


CALLS = {
    "set": lambda tr, act: tr.set(act.key, act.number),
    "set with a TTL": lambda tr, act: tr.set(act.key, act.number, ttl=3600),
    "delete": lambda tr, act: tr.delete(act.key),
    "clear": lambda tr, act: tr.clear("shared", begin=act.key),
    "add": lambda tr, act: tr.add("sum", act.number),
    "expire": lambda tr, act: tr.expire(act.key, 3600),
    "stamp": lambda tr, act: tr.set_versionstamped_key("stamp", act.number),
    "set_if_absent": lambda tr, act: tr.set_if_absent(act.key, act.number),
    "compare_and_set": lambda tr, act: tr.compare_and_set(act.key, 0, act.number),
    "remove": lambda tr, act: tr.remove(act.key),
    "get": lambda tr, act: tr.get(act.key),
    "get_many": lambda tr, _: tr.get_many(KEYS),
    "items": lambda tr, _: tr.items("shared"),
}


async def pause(act):
    for _ in range(act.pauses):
        await asyncio.sleep(0)


class Program:
    """Does the same in a transaction, where gathered tasks interleave."""

    def __init__(self):
        self.answers = {}
        self.tasks = []

    @kvorum.transactional
    async def call(self, tr, act):
        for line in act.inner:
            await pause(line)
            await self.play(tr, line)

    async def play(self, tr, act):
        if act.kind == "call":
            with contextlib.suppress(*[RefusedError] * act.caught):
                await self.call(tr, act)
        elif act.kind == "gather":  # unless it is caught, the other tasks outlive the function that raises
            tasks = [asyncio.create_task(self.play(tr, task)) for task in act.inner]
            self.tasks += tasks
            await asyncio.gather(*tasks, return_exceptions=act.caught)
        elif act.kind == "raise":
            raise RefusedError
        elif act.kind == "bystander":  # writes while a joined function beside it waits
            await pause(act)
            tr.set(("bystander", act.number), act.number)
            await pause(act)
            assert await tr.get(("bystander", act.number)) == act.number
        else:
            answer = CALLS[act.kind](tr, act)
            self.answers[act.number] = None if act.kind in WRITES else await answer


async def stored(db):
    pairs = [pair async for pair in db.items()]
    return {
        ("stamp", value) if key[0] == "stamp" else key: (value, await db.ttl(key) != math.inf) for key, value in pairs
    }


@pytest.mark.parametrize("seed", range(4))
async def test_joined_functions_do_what_they_would_do_in_turn(seed):
    """Each answer and the committed keys are those of the model, whatever is gathered or undone."""
    chance = random.Random(seed)
    async with kvorum.connect_async("memory:") as whole:
        for run in range(40):
            db, first = whole / run, {"sum": 0, KEYS[0]: 0, KEYS[1]: 0}
            await db.set_many(first)
            act = draw(chance, itertools.count(1), ["gather"], depth=0)
            act.caught = True
            model, program = Model({key: (value, False) for key, value in first.items()}), Program()
            model.play(act)
            await db.run(lambda tr, program=program, act=act: program.play(tr, act))
            ends = await asyncio.gather(*program.tasks, return_exceptions=True)
            assert {type(end) for end in ends} <= {type(None), RefusedError, kvorum.TransactionClosedError}
            assert program.answers == {number: model.answers[number] for number in program.answers}
            assert await stored(db) == model.data
