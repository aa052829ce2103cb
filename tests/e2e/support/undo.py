"""Runs `quorate undo`, and reads its output."""

import re

from support.operating import Client, answer_on_terminal, endpoints, quorate


class Undo:
    """A cluster, and the command for it."""

    def __init__(self, ctx, size=1, extra=()):
        self.ctx, self.members = ctx, ctx.static_cluster(size, extra=extra)
        self.client = Client(self.members[0])

    def __call__(self, *arguments, **expected):
        return quorate(self.ctx, "undo", *arguments, *endpoints(self.members), **expected)

    def on_terminal(self, *arguments, answer, **options):
        return answer_on_terminal(self.ctx, ["quorate", "undo", *arguments, *endpoints(self.members)], answer, **options)


def listed(output, word):
    """The keys that the output lists with a word."""
    return re.findall(rf"^  {word} +(\S+?):?(?: .*)?\r?$", output, re.MULTILINE)
