"""What all actions have in common."""

import dataclasses

from hypothesis import strategies

# What an action needs if its definitions have lists, which came with this flag.
LISTS = ("training-set", "--lists")


def choice(*values):
    """An argument of an action. The first value is the simplest one, and a repeated value is more likely."""
    return dataclasses.field(default=values[0], metadata={"values": values})


class Action:
    """A step that does the same to the deployment and to the model, and raises a `Fault` if they disagree.

    Its fields are its arguments. It must be possible in every state, because shrinking removes the steps before it.
    """

    # How many rules of the state machine it gets.
    weight = 1
    # Whether the costly checks of views, of tables and of orders follow it. Reads always do.
    concerns_views = True
    concerns_tables = True
    concerns_orders = False
    # Whether all of them follow it, also in a sequence that otherwise leaves them to its end.
    needs_all_checks = False

    def __init_subclass__(cls):
        dataclasses.dataclass(cls, frozen=True, repr=False)

    def __repr__(self):
        """Python, without the arguments that have their simplest value."""
        given = [it.name for it in dataclasses.fields(self) if getattr(self, it.name) != it.default]
        return f"{type(self).__name__}({', '.join(f'{name}={getattr(self, name)!r}' for name in given)})"

    @classmethod
    def strategy(cls):
        def values(argument):
            if actions := argument.metadata.get("actions"):
                return strategies.sampled_from(actions).flatmap(lambda action: action.strategy())
            return strategies.sampled_from(argument.metadata["values"])

        return strategies.builds(cls, **{it.name: values(it) for it in dataclasses.fields(cls)})

    @classmethod
    def is_useful_after(cls, steps):
        return True

    def parts(self):
        """This action, and those within it."""
        inner = [value for value in vars(self).values() if isinstance(value, Action)]
        return [self, *(part for action in inner for part in action.parts())]

    def needs(self):
        """The abilities without which it cannot run: a command and a word of its help, or `one node`."""
        return []

    def prepare(self, world):
        """Changes the settings before the first start of a sequence that has this action."""

    def run(self, world):
        raise NotImplementedError


class ViewAction(Action):
    """If it harms the history of a table, a later step finds that."""

    concerns_tables = False


def action_among(*actions):
    """An argument that is another action."""
    return dataclasses.field(default=actions[0](), metadata={"actions": actions})


def has_any(steps, *actions):
    return any(isinstance(part, actions) for step in steps for part in step.parts())
