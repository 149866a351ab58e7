"""The commit of each release, by the name of its folder and its programs. Version 0.1.0 was released twice."""

COMMITS = {
    "v0_1": "f2a8bf1",
    "v0_1_later": "b49626d",
    "v0_2": "3e35c30f",
    "v0_3": "67d890e7",
    "v0_4": "8833b5fc",
    "v0_5": "172458c9",
    "v0_6": "f4086616",
    "v0_7": "21f6301c",
    "v0_8": "db4cbea2",
    "v0_9": "c1176f4a",
    "v0_10": "a3c3f870",
    "v0_11": "83c481e9",
    "v0_12": "5dfb281c",
    "v0_13": "37ebb49f",
    "v0_14": "647eae29",
    "v0_15": "735889c7",
    "v0_16": "4a69e2f9",
    "v0_17": "db2f10be",
}
# Its files are directly in this folder.
FIRST = "v0_1"
