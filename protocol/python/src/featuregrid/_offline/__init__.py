"""The Parquet files of `featuregrid training-set`. Only these modules and `spark` import pyarrow at their start.

`spine` and `events` write the input with the conversions of `arrays`, and `output` reads the result. `chunks` and
`sorting` bound the memory for a stream. `export_folder` publishes the file of `export_table`.
"""
