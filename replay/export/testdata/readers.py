"""readers.py STEM...: each reader must find the cells of STEM.csv in STEM.parquet.

A stem bars-NANOSECONDS must also equal what the SQL of the guide makes of trades.parquet beside it.
"""
import pathlib
import re
import sys

import duckdb
import pandas
import pyarrow.parquet

READERS = {
    "pyarrow": lambda name: pyarrow.parquet.ParquetFile(name).read().to_pandas(),
    "fastparquet": lambda name: pandas.read_parquet(name, engine="fastparquet"),
    "DuckDB": lambda name: duckdb.read_parquet(name).df(),
}

GUIDE = pathlib.Path(__file__).resolve().parents[3] / "cmd" / "manual" / "09-read-data.md"
BARS = re.search(r"```sql\n(.*?)```", GUIDE.read_text(), re.DOTALL)[1]


def compare(source, got, want, tolerance=0):
    if list(got) != list(want) or len(got) != len(want):
        sys.exit(f"{source} has {len(got)} rows of {list(got)}, want {len(want)} of {list(want)}")
    for column in want:
        same = (got[column] == want[column]).fillna(False) | (got[column].isna() & want[column].isna())
        if column == "vwap":  # DuckDB rounds each term of the sum.
            same |= (got[column] - want[column]).abs() <= tolerance * want[column]
        if not same.all():
            sys.exit(f"{source} has\n{got[column][~same]}\nwant\n{want[column][~same]}")


for stem in map(pathlib.Path, sys.argv[1:]):
    schema = pyarrow.parquet.read_schema(f"{stem}.parquet")
    texts = {field.name: str for field in schema if field.type == "string"}
    want = pandas.read_csv(f"{stem}.csv", dtype=texts, float_precision="round_trip", keep_default_na=False, na_values=[""])
    for column in (field.name for field in schema if field.type == "timestamp[ns]"):
        want[column] = pandas.to_datetime(want[column], utc=True).dt.tz_localize(None).dt.as_unit("ns")
    for reader, read in READERS.items():
        compare(f"{stem}: {reader}", read(f"{stem}.parquet"), want)
    if stem.name.startswith("bars-"):
        # Bars count from midnight, and this interval may not divide a day.
        sql = BARS.replace("60_000_000_000", "86_400_000_000_000 % " + stem.name.removeprefix("bars-"))
        sql = sql.replace("trades.parquet", str(stem.with_name("trades.parquet")))
        compare(f"{stem}: the SQL", duckdb.sql(sql).df(), want.drop(columns="status"), tolerance=1e-12)
