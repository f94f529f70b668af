"""2,000 payments per second for a minute. Latency is from the producer's call to the broker's append of the record."""

from grid import SCORES, Grid


def main():
    with Grid("predictions") as grid:
        grid.start({"scores": SCORES + ", kafka: { topic: predictions }"})
        grid.delivered("scores")
        grid.pay_at(2000, lambda: grid.events < 120_000)
        return grid.verify("scores") | {"events": grid.events}
