"""Generated life cycles of a cluster. In the order of reading:

definitions   the definitions, and the edits that a user makes to them
model         what the cluster must answer, and where a flag or a refusal is due
deployment    the running program: one node, or three with Kafka and S3
world         a deployment and its model, and the faults that tell them apart
checks        the comparisons after each step
tables/       the same for tables: their files, model and comparisons
lookups/      the same for a derived source
orders/       the same for rows that change
checkouts/    the same for a derived source that looks up orders
clicks/       the same for a source that is removed, replaced and moved
erasures      what must be gone when an erasure is complete
actions/      what a user does
generator     the state machine that turns a seed into steps
runner        runs steps, and shrinks those that fail
soak          ranges of seeds that can be continued
"""
