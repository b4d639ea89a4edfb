"""readers.py STEM...: each reader must find the cells of STEM.csv in STEM.parquet."""
import sys

import duckdb
import pandas
import pyarrow.parquet

READERS = {
    "pyarrow": lambda name: pyarrow.parquet.ParquetFile(name).read().to_pandas(),
    "fastparquet": lambda name: pandas.read_parquet(name, engine="fastparquet"),
    "DuckDB": lambda name: duckdb.read_parquet(name).df(),
}

for stem in sys.argv[1:]:
    want = pandas.read_csv(stem + ".csv", float_precision="round_trip", keep_default_na=False, na_values=[""])
    for column in {"time", "arrival"} & set(want):
        want[column] = pandas.to_datetime(want[column], utc=True).dt.tz_localize(None).dt.as_unit("ns")
    for reader, read in READERS.items():
        got = read(stem + ".parquet")
        if list(got) != list(want) or len(got) != len(want):
            sys.exit(f"{stem}: {reader} has {len(got)} rows of {list(got)}")
        for column in want:
            same = (got[column] == want[column]) | (got[column].isna() & want[column].isna())
            if not same.all():
                sys.exit(f"{stem}: {reader} has\n{got[column][~same]}\nwant\n{want[column][~same]}")
