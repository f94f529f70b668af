"""The tables of a life cycle. In the order of reading:

definitions   a table of each kind, and the edits that a user makes to it
files         the content of a file, and its bytes
refusals      which files must not be loaded
model         the rows that a table has after each load
sources       the files and topics, on disk and in the model
reads         `tables sync` and reads, compared with the model
checks        the same rows in a running cluster, a new one and training sets
"""
